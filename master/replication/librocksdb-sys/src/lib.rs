//! RocksDB's C interface, as far as crate `rocksdb` 0.20.1 names it: declarations without code.
//!
//! They were written down once, so that a build needs neither bindgen nor libclang nor RocksDB's
//! headers: bindgen 0.64 read `rocksdb/c.h` of RocksDB 7.8.3, and of its output the names were
//! kept that occur as `ffi::rocksdb_*` in the crate's sources. Another version of the crate needs
//! that done again.
//!
//! What the linker asks of the library is only what is called in the end, some forty functions
//! that RocksDB has had unchanged from 5 to 10. So these declarations serve every version that a
//! distribution brings.
#![allow(non_camel_case_types, non_upper_case_globals, missing_docs)]

use std::{
    ffi::{c_char, c_int, c_uchar, c_uint, c_void},
    marker::{PhantomData, PhantomPinned},
};

/// Types of which only RocksDB knows the inside.
macro_rules! opaque {
    ($($name:ident)*) => {$(
        #[repr(C)]
        pub struct $name {
            _data: [u8; 0],
            _marker: PhantomData<(*mut u8, PhantomPinned)>,
        }
    )*};
}

opaque! {
    rocksdb_backup_engine_info_t
    rocksdb_backup_engine_options_t
    rocksdb_backup_engine_t
    rocksdb_block_based_table_options_t
    rocksdb_cache_t
    rocksdb_checkpoint_t
    rocksdb_column_family_handle_t
    rocksdb_compactionfilter_t
    rocksdb_compactionfiltercontext_t
    rocksdb_compactionfilterfactory_t
    rocksdb_compactoptions_t
    rocksdb_comparator_t
    rocksdb_cuckoo_table_options_t
    rocksdb_dbpath_t
    rocksdb_env_t
    rocksdb_envoptions_t
    rocksdb_fifo_compaction_options_t
    rocksdb_filterpolicy_t
    rocksdb_flushoptions_t
    rocksdb_ingestexternalfileoptions_t
    rocksdb_iterator_t
    rocksdb_livefiles_t
    rocksdb_memory_consumers_t
    rocksdb_memory_usage_t
    rocksdb_mergeoperator_t
    rocksdb_optimistictransaction_options_t
    rocksdb_optimistictransactiondb_t
    rocksdb_options_t
    rocksdb_perfcontext_t
    rocksdb_pinnableslice_t
    rocksdb_ratelimiter_t
    rocksdb_readoptions_t
    rocksdb_restore_options_t
    rocksdb_slicetransform_t
    rocksdb_snapshot_t
    rocksdb_sstfilewriter_t
    rocksdb_t
    rocksdb_transaction_options_t
    rocksdb_transaction_t
    rocksdb_transactiondb_options_t
    rocksdb_transactiondb_t
    rocksdb_universal_compaction_options_t
    rocksdb_wal_iterator_t
    rocksdb_wal_readoptions_t
    rocksdb_writebatch_t
    rocksdb_writebatch_wi_t
    rocksdb_writeoptions_t
}

pub const rocksdb_tolerate_corrupted_tail_records_recovery: c_uint = 0;
pub const rocksdb_absolute_consistency_recovery: c_uint = 1;
pub const rocksdb_point_in_time_recovery: c_uint = 2;
pub const rocksdb_skip_any_corrupted_records_recovery: c_uint = 3;
pub const rocksdb_no_compression: c_uint = 0;
pub const rocksdb_snappy_compression: c_uint = 1;
pub const rocksdb_zlib_compression: c_uint = 2;
pub const rocksdb_bz2_compression: c_uint = 3;
pub const rocksdb_lz4_compression: c_uint = 4;
pub const rocksdb_lz4hc_compression: c_uint = 5;
pub const rocksdb_zstd_compression: c_uint = 7;
pub const rocksdb_level_compaction: c_uint = 0;
pub const rocksdb_universal_compaction: c_uint = 1;
pub const rocksdb_fifo_compaction: c_uint = 2;
pub const rocksdb_similar_size_compaction_stop_style: c_uint = 0;
pub const rocksdb_total_size_compaction_stop_style: c_uint = 1;

#[rustfmt::skip] // One line a function.
#[link(name = "rocksdb")]
unsafe extern "C" {
    pub fn rocksdb_open(options: *const rocksdb_options_t, name: *const c_char, errptr: *mut *mut c_char) -> *mut rocksdb_t;
    pub fn rocksdb_open_with_ttl(options: *const rocksdb_options_t, name: *const c_char, ttl: c_int, errptr: *mut *mut c_char) -> *mut rocksdb_t;
    pub fn rocksdb_open_for_read_only(options: *const rocksdb_options_t, name: *const c_char, error_if_wal_file_exists: c_uchar, errptr: *mut *mut c_char) -> *mut rocksdb_t;
    pub fn rocksdb_open_as_secondary(options: *const rocksdb_options_t, name: *const c_char, secondary_path: *const c_char, errptr: *mut *mut c_char) -> *mut rocksdb_t;
    pub fn rocksdb_backup_engine_open_opts(options: *const rocksdb_backup_engine_options_t, env: *mut rocksdb_env_t, errptr: *mut *mut c_char) -> *mut rocksdb_backup_engine_t;
    pub fn rocksdb_backup_engine_create_new_backup_flush(be: *mut rocksdb_backup_engine_t, db: *mut rocksdb_t, flush_before_backup: c_uchar, errptr: *mut *mut c_char);
    pub fn rocksdb_backup_engine_purge_old_backups(be: *mut rocksdb_backup_engine_t, num_backups_to_keep: u32, errptr: *mut *mut c_char);
    pub fn rocksdb_restore_options_create() -> *mut rocksdb_restore_options_t;
    pub fn rocksdb_restore_options_destroy(opt: *mut rocksdb_restore_options_t);
    pub fn rocksdb_restore_options_set_keep_log_files(opt: *mut rocksdb_restore_options_t, v: c_int);
    pub fn rocksdb_backup_engine_verify_backup(be: *mut rocksdb_backup_engine_t, backup_id: u32, errptr: *mut *mut c_char);
    pub fn rocksdb_backup_engine_restore_db_from_latest_backup(be: *mut rocksdb_backup_engine_t, db_dir: *const c_char, wal_dir: *const c_char, restore_options: *const rocksdb_restore_options_t, errptr: *mut *mut c_char);
    pub fn rocksdb_backup_engine_restore_db_from_backup(be: *mut rocksdb_backup_engine_t, db_dir: *const c_char, wal_dir: *const c_char, restore_options: *const rocksdb_restore_options_t, backup_id: u32, errptr: *mut *mut c_char);
    pub fn rocksdb_backup_engine_get_backup_info(be: *mut rocksdb_backup_engine_t) -> *const rocksdb_backup_engine_info_t;
    pub fn rocksdb_backup_engine_info_count(info: *const rocksdb_backup_engine_info_t) -> c_int;
    pub fn rocksdb_backup_engine_info_timestamp(info: *const rocksdb_backup_engine_info_t, index: c_int) -> i64;
    pub fn rocksdb_backup_engine_info_backup_id(info: *const rocksdb_backup_engine_info_t, index: c_int) -> u32;
    pub fn rocksdb_backup_engine_info_size(info: *const rocksdb_backup_engine_info_t, index: c_int) -> u64;
    pub fn rocksdb_backup_engine_info_number_files(info: *const rocksdb_backup_engine_info_t, index: c_int) -> u32;
    pub fn rocksdb_backup_engine_info_destroy(info: *const rocksdb_backup_engine_info_t);
    pub fn rocksdb_backup_engine_close(be: *mut rocksdb_backup_engine_t);
    pub fn rocksdb_backup_engine_options_create(backup_dir: *const c_char) -> *mut rocksdb_backup_engine_options_t;
    pub fn rocksdb_backup_engine_options_set_max_background_operations(options: *mut rocksdb_backup_engine_options_t, val: c_int);
    pub fn rocksdb_backup_engine_options_destroy(arg1: *mut rocksdb_backup_engine_options_t);
    pub fn rocksdb_checkpoint_object_create(db: *mut rocksdb_t, errptr: *mut *mut c_char) -> *mut rocksdb_checkpoint_t;
    pub fn rocksdb_checkpoint_create(checkpoint: *mut rocksdb_checkpoint_t, checkpoint_dir: *const c_char, log_size_for_flush: u64, errptr: *mut *mut c_char);
    pub fn rocksdb_checkpoint_object_destroy(checkpoint: *mut rocksdb_checkpoint_t);
    pub fn rocksdb_open_column_families(options: *const rocksdb_options_t, name: *const c_char, num_column_families: c_int, column_family_names: *const *const c_char, column_family_options: *const *const rocksdb_options_t, column_family_handles: *mut *mut rocksdb_column_family_handle_t, errptr: *mut *mut c_char) -> *mut rocksdb_t;
    pub fn rocksdb_open_column_families_with_ttl(options: *const rocksdb_options_t, name: *const c_char, num_column_families: c_int, column_family_names: *const *const c_char, column_family_options: *const *const rocksdb_options_t, column_family_handles: *mut *mut rocksdb_column_family_handle_t, ttls: *const c_int, errptr: *mut *mut c_char) -> *mut rocksdb_t;
    pub fn rocksdb_open_for_read_only_column_families(options: *const rocksdb_options_t, name: *const c_char, num_column_families: c_int, column_family_names: *const *const c_char, column_family_options: *const *const rocksdb_options_t, column_family_handles: *mut *mut rocksdb_column_family_handle_t, error_if_wal_file_exists: c_uchar, errptr: *mut *mut c_char) -> *mut rocksdb_t;
    pub fn rocksdb_open_as_secondary_column_families(options: *const rocksdb_options_t, name: *const c_char, secondary_path: *const c_char, num_column_families: c_int, column_family_names: *const *const c_char, column_family_options: *const *const rocksdb_options_t, column_family_handles: *mut *mut rocksdb_column_family_handle_t, errptr: *mut *mut c_char) -> *mut rocksdb_t;
    pub fn rocksdb_list_column_families(options: *const rocksdb_options_t, name: *const c_char, lencf: *mut usize, errptr: *mut *mut c_char) -> *mut *mut c_char;
    pub fn rocksdb_list_column_families_destroy(list: *mut *mut c_char, len: usize);
    pub fn rocksdb_create_column_family(db: *mut rocksdb_t, column_family_options: *const rocksdb_options_t, column_family_name: *const c_char, errptr: *mut *mut c_char) -> *mut rocksdb_column_family_handle_t;
    pub fn rocksdb_drop_column_family(db: *mut rocksdb_t, handle: *mut rocksdb_column_family_handle_t, errptr: *mut *mut c_char);
    pub fn rocksdb_column_family_handle_destroy(arg1: *mut rocksdb_column_family_handle_t);
    pub fn rocksdb_close(db: *mut rocksdb_t);
    pub fn rocksdb_put(db: *mut rocksdb_t, options: *const rocksdb_writeoptions_t, key: *const c_char, keylen: usize, val: *const c_char, vallen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_put_cf(db: *mut rocksdb_t, options: *const rocksdb_writeoptions_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, keylen: usize, val: *const c_char, vallen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_delete(db: *mut rocksdb_t, options: *const rocksdb_writeoptions_t, key: *const c_char, keylen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_delete_cf(db: *mut rocksdb_t, options: *const rocksdb_writeoptions_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, keylen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_delete_range_cf(db: *mut rocksdb_t, options: *const rocksdb_writeoptions_t, column_family: *mut rocksdb_column_family_handle_t, start_key: *const c_char, start_key_len: usize, end_key: *const c_char, end_key_len: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_merge(db: *mut rocksdb_t, options: *const rocksdb_writeoptions_t, key: *const c_char, keylen: usize, val: *const c_char, vallen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_merge_cf(db: *mut rocksdb_t, options: *const rocksdb_writeoptions_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, keylen: usize, val: *const c_char, vallen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_write(db: *mut rocksdb_t, options: *const rocksdb_writeoptions_t, batch: *mut rocksdb_writebatch_t, errptr: *mut *mut c_char);
    pub fn rocksdb_multi_get(db: *mut rocksdb_t, options: *const rocksdb_readoptions_t, num_keys: usize, keys_list: *const *const c_char, keys_list_sizes: *const usize, values_list: *mut *mut c_char, values_list_sizes: *mut usize, errs: *mut *mut c_char);
    pub fn rocksdb_multi_get_cf(db: *mut rocksdb_t, options: *const rocksdb_readoptions_t, column_families: *const *const rocksdb_column_family_handle_t, num_keys: usize, keys_list: *const *const c_char, keys_list_sizes: *const usize, values_list: *mut *mut c_char, values_list_sizes: *mut usize, errs: *mut *mut c_char);
    pub fn rocksdb_batched_multi_get_cf(db: *mut rocksdb_t, options: *const rocksdb_readoptions_t, column_family: *mut rocksdb_column_family_handle_t, num_keys: usize, keys_list: *const *const c_char, keys_list_sizes: *const usize, values: *mut *mut rocksdb_pinnableslice_t, errs: *mut *mut c_char, sorted_input: bool);
    pub fn rocksdb_key_may_exist(db: *mut rocksdb_t, options: *const rocksdb_readoptions_t, key: *const c_char, key_len: usize, value: *mut *mut c_char, val_len: *mut usize, timestamp: *const c_char, timestamp_len: usize, value_found: *mut c_uchar) -> c_uchar;
    pub fn rocksdb_key_may_exist_cf(db: *mut rocksdb_t, options: *const rocksdb_readoptions_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, key_len: usize, value: *mut *mut c_char, val_len: *mut usize, timestamp: *const c_char, timestamp_len: usize, value_found: *mut c_uchar) -> c_uchar;
    pub fn rocksdb_create_iterator(db: *mut rocksdb_t, options: *const rocksdb_readoptions_t) -> *mut rocksdb_iterator_t;
    pub fn rocksdb_get_updates_since(db: *mut rocksdb_t, seq_number: u64, options: *const rocksdb_wal_readoptions_t, errptr: *mut *mut c_char) -> *mut rocksdb_wal_iterator_t;
    pub fn rocksdb_create_iterator_cf(db: *mut rocksdb_t, options: *const rocksdb_readoptions_t, column_family: *mut rocksdb_column_family_handle_t) -> *mut rocksdb_iterator_t;
    pub fn rocksdb_create_snapshot(db: *mut rocksdb_t) -> *const rocksdb_snapshot_t;
    pub fn rocksdb_release_snapshot(db: *mut rocksdb_t, snapshot: *const rocksdb_snapshot_t);
    pub fn rocksdb_property_value(db: *mut rocksdb_t, propname: *const c_char) -> *mut c_char;
    pub fn rocksdb_property_value_cf(db: *mut rocksdb_t, column_family: *mut rocksdb_column_family_handle_t, propname: *const c_char) -> *mut c_char;
    pub fn rocksdb_compact_range(db: *mut rocksdb_t, start_key: *const c_char, start_key_len: usize, limit_key: *const c_char, limit_key_len: usize);
    pub fn rocksdb_compact_range_cf(db: *mut rocksdb_t, column_family: *mut rocksdb_column_family_handle_t, start_key: *const c_char, start_key_len: usize, limit_key: *const c_char, limit_key_len: usize);
    pub fn rocksdb_compact_range_opt(db: *mut rocksdb_t, opt: *mut rocksdb_compactoptions_t, start_key: *const c_char, start_key_len: usize, limit_key: *const c_char, limit_key_len: usize);
    pub fn rocksdb_compact_range_cf_opt(db: *mut rocksdb_t, column_family: *mut rocksdb_column_family_handle_t, opt: *mut rocksdb_compactoptions_t, start_key: *const c_char, start_key_len: usize, limit_key: *const c_char, limit_key_len: usize);
    pub fn rocksdb_livefiles(db: *mut rocksdb_t) -> *const rocksdb_livefiles_t;
    pub fn rocksdb_flush(db: *mut rocksdb_t, options: *const rocksdb_flushoptions_t, errptr: *mut *mut c_char);
    pub fn rocksdb_flush_cf(db: *mut rocksdb_t, options: *const rocksdb_flushoptions_t, column_family: *mut rocksdb_column_family_handle_t, errptr: *mut *mut c_char);
    pub fn rocksdb_flush_wal(db: *mut rocksdb_t, sync: c_uchar, errptr: *mut *mut c_char);
    pub fn rocksdb_destroy_db(options: *const rocksdb_options_t, name: *const c_char, errptr: *mut *mut c_char);
    pub fn rocksdb_repair_db(options: *const rocksdb_options_t, name: *const c_char, errptr: *mut *mut c_char);
    pub fn rocksdb_iter_destroy(arg1: *mut rocksdb_iterator_t);
    pub fn rocksdb_iter_valid(arg1: *const rocksdb_iterator_t) -> c_uchar;
    pub fn rocksdb_iter_seek_to_first(arg1: *mut rocksdb_iterator_t);
    pub fn rocksdb_iter_seek_to_last(arg1: *mut rocksdb_iterator_t);
    pub fn rocksdb_iter_seek(arg1: *mut rocksdb_iterator_t, k: *const c_char, klen: usize);
    pub fn rocksdb_iter_seek_for_prev(arg1: *mut rocksdb_iterator_t, k: *const c_char, klen: usize);
    pub fn rocksdb_iter_next(arg1: *mut rocksdb_iterator_t);
    pub fn rocksdb_iter_prev(arg1: *mut rocksdb_iterator_t);
    pub fn rocksdb_iter_key(arg1: *const rocksdb_iterator_t, klen: *mut usize) -> *const c_char;
    pub fn rocksdb_iter_value(arg1: *const rocksdb_iterator_t, vlen: *mut usize) -> *const c_char;
    pub fn rocksdb_iter_get_error(arg1: *const rocksdb_iterator_t, errptr: *mut *mut c_char);
    pub fn rocksdb_wal_iter_next(iter: *mut rocksdb_wal_iterator_t);
    pub fn rocksdb_wal_iter_valid(arg1: *const rocksdb_wal_iterator_t) -> c_uchar;
    pub fn rocksdb_wal_iter_status(iter: *const rocksdb_wal_iterator_t, errptr: *mut *mut c_char);
    pub fn rocksdb_wal_iter_get_batch(iter: *const rocksdb_wal_iterator_t, seq: *mut u64) -> *mut rocksdb_writebatch_t;
    pub fn rocksdb_get_latest_sequence_number(db: *mut rocksdb_t) -> u64;
    pub fn rocksdb_wal_iter_destroy(iter: *const rocksdb_wal_iterator_t);
    pub fn rocksdb_writebatch_create() -> *mut rocksdb_writebatch_t;
    pub fn rocksdb_writebatch_create_from(rep: *const c_char, size: usize) -> *mut rocksdb_writebatch_t;
    pub fn rocksdb_writebatch_destroy(arg1: *mut rocksdb_writebatch_t);
    pub fn rocksdb_writebatch_clear(arg1: *mut rocksdb_writebatch_t);
    pub fn rocksdb_writebatch_count(arg1: *mut rocksdb_writebatch_t) -> c_int;
    pub fn rocksdb_writebatch_put(arg1: *mut rocksdb_writebatch_t, key: *const c_char, klen: usize, val: *const c_char, vlen: usize);
    pub fn rocksdb_writebatch_put_cf(arg1: *mut rocksdb_writebatch_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, klen: usize, val: *const c_char, vlen: usize);
    pub fn rocksdb_writebatch_merge(arg1: *mut rocksdb_writebatch_t, key: *const c_char, klen: usize, val: *const c_char, vlen: usize);
    pub fn rocksdb_writebatch_merge_cf(arg1: *mut rocksdb_writebatch_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, klen: usize, val: *const c_char, vlen: usize);
    pub fn rocksdb_writebatch_delete(arg1: *mut rocksdb_writebatch_t, key: *const c_char, klen: usize);
    pub fn rocksdb_writebatch_delete_cf(arg1: *mut rocksdb_writebatch_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, klen: usize);
    pub fn rocksdb_writebatch_delete_range(b: *mut rocksdb_writebatch_t, start_key: *const c_char, start_key_len: usize, end_key: *const c_char, end_key_len: usize);
    pub fn rocksdb_writebatch_delete_range_cf(b: *mut rocksdb_writebatch_t, column_family: *mut rocksdb_column_family_handle_t, start_key: *const c_char, start_key_len: usize, end_key: *const c_char, end_key_len: usize);
    pub fn rocksdb_writebatch_iterate(arg1: *mut rocksdb_writebatch_t, state: *mut c_void, put: Option<unsafe extern "C" fn(arg1: *mut c_void, k: *const c_char, klen: usize, v: *const c_char, vlen: usize)>, deleted: Option<unsafe extern "C" fn(arg1: *mut c_void, k: *const c_char, klen: usize)>);
    pub fn rocksdb_writebatch_data(arg1: *mut rocksdb_writebatch_t, size: *mut usize) -> *const c_char;
    pub fn rocksdb_writebatch_wi_data(b: *mut rocksdb_writebatch_wi_t, size: *mut usize) -> *const c_char;
    pub fn rocksdb_load_latest_options(db_path: *const c_char, env: *mut rocksdb_env_t, ignore_unknown_options: bool, cache: *mut rocksdb_cache_t, db_options: *mut *mut rocksdb_options_t, num_column_families: *mut usize, column_family_names: *mut *mut *mut c_char, column_family_options: *mut *mut *mut rocksdb_options_t, errptr: *mut *mut c_char);
    pub fn rocksdb_block_based_options_create() -> *mut rocksdb_block_based_table_options_t;
    pub fn rocksdb_block_based_options_destroy(options: *mut rocksdb_block_based_table_options_t);
    pub fn rocksdb_block_based_options_set_block_size(options: *mut rocksdb_block_based_table_options_t, block_size: usize);
    pub fn rocksdb_block_based_options_set_block_restart_interval(options: *mut rocksdb_block_based_table_options_t, block_restart_interval: c_int);
    pub fn rocksdb_block_based_options_set_index_block_restart_interval(options: *mut rocksdb_block_based_table_options_t, index_block_restart_interval: c_int);
    pub fn rocksdb_block_based_options_set_metadata_block_size(options: *mut rocksdb_block_based_table_options_t, metadata_block_size: u64);
    pub fn rocksdb_block_based_options_set_partition_filters(options: *mut rocksdb_block_based_table_options_t, partition_filters: c_uchar);
    pub fn rocksdb_block_based_options_set_filter_policy(options: *mut rocksdb_block_based_table_options_t, filter_policy: *mut rocksdb_filterpolicy_t);
    pub fn rocksdb_block_based_options_set_no_block_cache(options: *mut rocksdb_block_based_table_options_t, no_block_cache: c_uchar);
    pub fn rocksdb_block_based_options_set_block_cache(options: *mut rocksdb_block_based_table_options_t, block_cache: *mut rocksdb_cache_t);
    pub fn rocksdb_block_based_options_set_block_cache_compressed(options: *mut rocksdb_block_based_table_options_t, block_cache_compressed: *mut rocksdb_cache_t);
    pub fn rocksdb_block_based_options_set_whole_key_filtering(arg1: *mut rocksdb_block_based_table_options_t, arg2: c_uchar);
    pub fn rocksdb_block_based_options_set_format_version(arg1: *mut rocksdb_block_based_table_options_t, arg2: c_int);
    pub fn rocksdb_block_based_options_set_index_type(arg1: *mut rocksdb_block_based_table_options_t, arg2: c_int);
    pub fn rocksdb_block_based_options_set_data_block_index_type(arg1: *mut rocksdb_block_based_table_options_t, arg2: c_int);
    pub fn rocksdb_block_based_options_set_data_block_hash_ratio(options: *mut rocksdb_block_based_table_options_t, v: f64);
    pub fn rocksdb_block_based_options_set_cache_index_and_filter_blocks(arg1: *mut rocksdb_block_based_table_options_t, arg2: c_uchar);
    pub fn rocksdb_block_based_options_set_pin_l0_filter_and_index_blocks_in_cache(arg1: *mut rocksdb_block_based_table_options_t, arg2: c_uchar);
    pub fn rocksdb_block_based_options_set_pin_top_level_index_and_filter(arg1: *mut rocksdb_block_based_table_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_block_based_table_factory(opt: *mut rocksdb_options_t, table_options: *mut rocksdb_block_based_table_options_t);
    pub fn rocksdb_cuckoo_options_create() -> *mut rocksdb_cuckoo_table_options_t;
    pub fn rocksdb_cuckoo_options_destroy(options: *mut rocksdb_cuckoo_table_options_t);
    pub fn rocksdb_cuckoo_options_set_hash_ratio(options: *mut rocksdb_cuckoo_table_options_t, v: f64);
    pub fn rocksdb_cuckoo_options_set_max_search_depth(options: *mut rocksdb_cuckoo_table_options_t, v: u32);
    pub fn rocksdb_cuckoo_options_set_cuckoo_block_size(options: *mut rocksdb_cuckoo_table_options_t, v: u32);
    pub fn rocksdb_cuckoo_options_set_identity_as_first_hash(options: *mut rocksdb_cuckoo_table_options_t, v: c_uchar);
    pub fn rocksdb_cuckoo_options_set_use_module_hash(options: *mut rocksdb_cuckoo_table_options_t, v: c_uchar);
    pub fn rocksdb_options_set_cuckoo_table_factory(opt: *mut rocksdb_options_t, table_options: *mut rocksdb_cuckoo_table_options_t);
    pub fn rocksdb_set_options(db: *mut rocksdb_t, count: c_int, keys: *const *const c_char, values: *const *const c_char, errptr: *mut *mut c_char);
    pub fn rocksdb_set_options_cf(db: *mut rocksdb_t, handle: *mut rocksdb_column_family_handle_t, count: c_int, keys: *const *const c_char, values: *const *const c_char, errptr: *mut *mut c_char);
    pub fn rocksdb_options_create() -> *mut rocksdb_options_t;
    pub fn rocksdb_options_destroy(arg1: *mut rocksdb_options_t);
    pub fn rocksdb_options_create_copy(arg1: *mut rocksdb_options_t) -> *mut rocksdb_options_t;
    pub fn rocksdb_options_increase_parallelism(opt: *mut rocksdb_options_t, total_threads: c_int);
    pub fn rocksdb_options_optimize_for_point_lookup(opt: *mut rocksdb_options_t, block_cache_size_mb: u64);
    pub fn rocksdb_options_optimize_level_style_compaction(opt: *mut rocksdb_options_t, memtable_memory_budget: u64);
    pub fn rocksdb_options_optimize_universal_style_compaction(opt: *mut rocksdb_options_t, memtable_memory_budget: u64);
    pub fn rocksdb_options_set_compaction_filter(arg1: *mut rocksdb_options_t, arg2: *mut rocksdb_compactionfilter_t);
    pub fn rocksdb_options_set_compaction_filter_factory(arg1: *mut rocksdb_options_t, arg2: *mut rocksdb_compactionfilterfactory_t);
    pub fn rocksdb_options_compaction_readahead_size(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_comparator(arg1: *mut rocksdb_options_t, arg2: *mut rocksdb_comparator_t);
    pub fn rocksdb_options_set_merge_operator(arg1: *mut rocksdb_options_t, arg2: *mut rocksdb_mergeoperator_t);
    pub fn rocksdb_options_set_compression_per_level(opt: *mut rocksdb_options_t, level_values: *const c_int, num_levels: usize);
    pub fn rocksdb_options_set_create_if_missing(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_create_missing_column_families(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_error_if_exists(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_paranoid_checks(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_db_paths(arg1: *mut rocksdb_options_t, path_values: *mut *const rocksdb_dbpath_t, num_paths: usize);
    pub fn rocksdb_options_set_env(arg1: *mut rocksdb_options_t, arg2: *mut rocksdb_env_t);
    pub fn rocksdb_options_set_info_log_level(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_write_buffer_size(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_db_write_buffer_size(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_max_open_files(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_max_file_opening_threads(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_max_total_wal_size(opt: *mut rocksdb_options_t, n: u64);
    pub fn rocksdb_options_set_compression_options(arg1: *mut rocksdb_options_t, arg2: c_int, arg3: c_int, arg4: c_int, arg5: c_int);
    pub fn rocksdb_options_set_compression_options_zstd_max_train_bytes(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_bottommost_compression_options(arg1: *mut rocksdb_options_t, arg2: c_int, arg3: c_int, arg4: c_int, arg5: c_int, arg6: c_uchar);
    pub fn rocksdb_options_set_bottommost_compression_options_zstd_max_train_bytes(arg1: *mut rocksdb_options_t, arg2: c_int, arg3: c_uchar);
    pub fn rocksdb_options_set_prefix_extractor(arg1: *mut rocksdb_options_t, arg2: *mut rocksdb_slicetransform_t);
    pub fn rocksdb_options_set_num_levels(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_level0_file_num_compaction_trigger(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_level0_slowdown_writes_trigger(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_level0_stop_writes_trigger(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_target_file_size_base(arg1: *mut rocksdb_options_t, arg2: u64);
    pub fn rocksdb_options_set_target_file_size_multiplier(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_max_bytes_for_level_base(arg1: *mut rocksdb_options_t, arg2: u64);
    pub fn rocksdb_options_set_level_compaction_dynamic_level_bytes(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_max_bytes_for_level_multiplier(arg1: *mut rocksdb_options_t, arg2: f64);
    pub fn rocksdb_options_set_max_bytes_for_level_multiplier_additional(arg1: *mut rocksdb_options_t, level_values: *mut c_int, num_levels: usize);
    pub fn rocksdb_options_enable_statistics(arg1: *mut rocksdb_options_t);
    pub fn rocksdb_options_set_skip_stats_update_on_db_open(opt: *mut rocksdb_options_t, val: c_uchar);
    pub fn rocksdb_options_set_skip_checking_sst_file_sizes_on_db_open(opt: *mut rocksdb_options_t, val: c_uchar);
    pub fn rocksdb_options_set_enable_blob_files(opt: *mut rocksdb_options_t, val: c_uchar);
    pub fn rocksdb_options_set_min_blob_size(opt: *mut rocksdb_options_t, val: u64);
    pub fn rocksdb_options_set_blob_file_size(opt: *mut rocksdb_options_t, val: u64);
    pub fn rocksdb_options_set_blob_compression_type(opt: *mut rocksdb_options_t, val: c_int);
    pub fn rocksdb_options_set_enable_blob_gc(opt: *mut rocksdb_options_t, val: c_uchar);
    pub fn rocksdb_options_set_blob_gc_age_cutoff(opt: *mut rocksdb_options_t, val: f64);
    pub fn rocksdb_options_set_blob_gc_force_threshold(opt: *mut rocksdb_options_t, val: f64);
    pub fn rocksdb_options_set_blob_compaction_readahead_size(opt: *mut rocksdb_options_t, val: u64);
    pub fn rocksdb_options_statistics_get_string(opt: *mut rocksdb_options_t) -> *mut c_char;
    pub fn rocksdb_options_set_max_write_buffer_number(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_min_write_buffer_number_to_merge(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_max_write_buffer_size_to_maintain(arg1: *mut rocksdb_options_t, arg2: i64);
    pub fn rocksdb_options_set_enable_pipelined_write(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_unordered_write(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_max_subcompactions(arg1: *mut rocksdb_options_t, arg2: u32);
    pub fn rocksdb_options_set_max_background_jobs(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_max_background_compactions(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_max_background_flushes(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_max_log_file_size(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_log_file_time_to_roll(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_keep_log_file_num(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_recycle_log_file_num(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_soft_pending_compaction_bytes_limit(opt: *mut rocksdb_options_t, v: usize);
    pub fn rocksdb_options_set_hard_pending_compaction_bytes_limit(opt: *mut rocksdb_options_t, v: usize);
    pub fn rocksdb_options_set_max_manifest_file_size(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_table_cache_numshardbits(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_arena_block_size(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_use_fsync(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_db_log_dir(arg1: *mut rocksdb_options_t, arg2: *const c_char);
    pub fn rocksdb_options_set_wal_dir(arg1: *mut rocksdb_options_t, arg2: *const c_char);
    pub fn rocksdb_options_set_WAL_ttl_seconds(arg1: *mut rocksdb_options_t, arg2: u64);
    pub fn rocksdb_options_set_WAL_size_limit_MB(arg1: *mut rocksdb_options_t, arg2: u64);
    pub fn rocksdb_options_set_manifest_preallocation_size(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_allow_mmap_reads(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_allow_mmap_writes(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_use_direct_reads(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_use_direct_io_for_flush_and_compaction(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_is_fd_close_on_exec(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_stats_dump_period_sec(arg1: *mut rocksdb_options_t, arg2: c_uint);
    pub fn rocksdb_options_set_stats_persist_period_sec(arg1: *mut rocksdb_options_t, arg2: c_uint);
    pub fn rocksdb_options_set_advise_random_on_open(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_access_hint_on_compaction_start(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_use_adaptive_mutex(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_bytes_per_sync(arg1: *mut rocksdb_options_t, arg2: u64);
    pub fn rocksdb_options_set_wal_bytes_per_sync(arg1: *mut rocksdb_options_t, arg2: u64);
    pub fn rocksdb_options_set_writable_file_max_buffer_size(arg1: *mut rocksdb_options_t, arg2: u64);
    pub fn rocksdb_options_set_allow_concurrent_memtable_write(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_enable_write_thread_adaptive_yield(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_max_sequential_skip_in_iterations(arg1: *mut rocksdb_options_t, arg2: u64);
    pub fn rocksdb_options_set_disable_auto_compactions(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_optimize_filters_for_hits(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_delete_obsolete_files_period_micros(arg1: *mut rocksdb_options_t, arg2: u64);
    pub fn rocksdb_options_prepare_for_bulk_load(arg1: *mut rocksdb_options_t);
    pub fn rocksdb_options_set_memtable_vector_rep(arg1: *mut rocksdb_options_t);
    pub fn rocksdb_options_set_memtable_prefix_bloom_size_ratio(arg1: *mut rocksdb_options_t, arg2: f64);
    pub fn rocksdb_options_set_max_compaction_bytes(arg1: *mut rocksdb_options_t, arg2: u64);
    pub fn rocksdb_options_set_hash_skip_list_rep(arg1: *mut rocksdb_options_t, arg2: usize, arg3: i32, arg4: i32);
    pub fn rocksdb_options_set_hash_link_list_rep(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_plain_table_factory(arg1: *mut rocksdb_options_t, arg2: u32, arg3: c_int, arg4: f64, arg5: usize);
    pub fn rocksdb_options_set_min_level_to_compress(opt: *mut rocksdb_options_t, level: c_int);
    pub fn rocksdb_options_set_memtable_huge_page_size(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_max_successive_merges(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_bloom_locality(arg1: *mut rocksdb_options_t, arg2: u32);
    pub fn rocksdb_options_set_inplace_update_support(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_inplace_update_num_locks(arg1: *mut rocksdb_options_t, arg2: usize);
    pub fn rocksdb_options_set_report_bg_io_stats(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_wal_recovery_mode(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_compression(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_bottommost_compression(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_compaction_style(arg1: *mut rocksdb_options_t, arg2: c_int);
    pub fn rocksdb_options_set_universal_compaction_options(arg1: *mut rocksdb_options_t, arg2: *mut rocksdb_universal_compaction_options_t);
    pub fn rocksdb_options_set_fifo_compaction_options(opt: *mut rocksdb_options_t, fifo: *mut rocksdb_fifo_compaction_options_t);
    pub fn rocksdb_options_set_ratelimiter(opt: *mut rocksdb_options_t, limiter: *mut rocksdb_ratelimiter_t);
    pub fn rocksdb_options_set_atomic_flush(opt: *mut rocksdb_options_t, arg1: c_uchar);
    pub fn rocksdb_options_set_row_cache(opt: *mut rocksdb_options_t, cache: *mut rocksdb_cache_t);
    pub fn rocksdb_options_set_manual_wal_flush(opt: *mut rocksdb_options_t, arg1: c_uchar);
    pub fn rocksdb_ratelimiter_create(rate_bytes_per_sec: i64, refill_period_us: i64, fairness: i32) -> *mut rocksdb_ratelimiter_t;
    pub fn rocksdb_set_perf_level(arg1: c_int);
    pub fn rocksdb_perfcontext_create() -> *mut rocksdb_perfcontext_t;
    pub fn rocksdb_perfcontext_reset(context: *mut rocksdb_perfcontext_t);
    pub fn rocksdb_perfcontext_report(context: *mut rocksdb_perfcontext_t, exclude_zero_counters: c_uchar) -> *mut c_char;
    pub fn rocksdb_perfcontext_metric(context: *mut rocksdb_perfcontext_t, metric: c_int) -> u64;
    pub fn rocksdb_perfcontext_destroy(context: *mut rocksdb_perfcontext_t);
    pub fn rocksdb_compactionfilter_create(state: *mut c_void, destructor: Option<unsafe extern "C" fn(arg1: *mut c_void)>, filter: Option<unsafe extern "C" fn(arg1: *mut c_void, level: c_int, key: *const c_char, key_length: usize, existing_value: *const c_char, value_length: usize, new_value: *mut *mut c_char, new_value_length: *mut usize, value_changed: *mut c_uchar) -> c_uchar>, name: Option<unsafe extern "C" fn(arg1: *mut c_void) -> *const c_char>) -> *mut rocksdb_compactionfilter_t;
    pub fn rocksdb_compactionfiltercontext_is_full_compaction(context: *mut rocksdb_compactionfiltercontext_t) -> c_uchar;
    pub fn rocksdb_compactionfiltercontext_is_manual_compaction(context: *mut rocksdb_compactionfiltercontext_t) -> c_uchar;
    pub fn rocksdb_compactionfilterfactory_create(state: *mut c_void, destructor: Option<unsafe extern "C" fn(arg1: *mut c_void)>, create_compaction_filter: Option<unsafe extern "C" fn(arg1: *mut c_void, context: *mut rocksdb_compactionfiltercontext_t) -> *mut rocksdb_compactionfilter_t>, name: Option<unsafe extern "C" fn(arg1: *mut c_void) -> *const c_char>) -> *mut rocksdb_compactionfilterfactory_t;
    pub fn rocksdb_comparator_create(state: *mut c_void, destructor: Option<unsafe extern "C" fn(arg1: *mut c_void)>, compare: Option<unsafe extern "C" fn(arg1: *mut c_void, a: *const c_char, alen: usize, b: *const c_char, blen: usize) -> c_int>, name: Option<unsafe extern "C" fn(arg1: *mut c_void) -> *const c_char>) -> *mut rocksdb_comparator_t;
    pub fn rocksdb_filterpolicy_create_bloom(bits_per_key: f64) -> *mut rocksdb_filterpolicy_t;
    pub fn rocksdb_filterpolicy_create_bloom_full(bits_per_key: f64) -> *mut rocksdb_filterpolicy_t;
    pub fn rocksdb_filterpolicy_create_ribbon(bloom_equivalent_bits_per_key: f64) -> *mut rocksdb_filterpolicy_t;
    pub fn rocksdb_filterpolicy_create_ribbon_hybrid(bloom_equivalent_bits_per_key: f64, bloom_before_level: c_int) -> *mut rocksdb_filterpolicy_t;
    pub fn rocksdb_mergeoperator_create(state: *mut c_void, destructor: Option<unsafe extern "C" fn(arg1: *mut c_void)>, full_merge: Option<unsafe extern "C" fn(arg1: *mut c_void, key: *const c_char, key_length: usize, existing_value: *const c_char, existing_value_length: usize, operands_list: *const *const c_char, operands_list_length: *const usize, num_operands: c_int, success: *mut c_uchar, new_value_length: *mut usize) -> *mut c_char>, partial_merge: Option<unsafe extern "C" fn(arg1: *mut c_void, key: *const c_char, key_length: usize, operands_list: *const *const c_char, operands_list_length: *const usize, num_operands: c_int, success: *mut c_uchar, new_value_length: *mut usize) -> *mut c_char>, delete_value: Option<unsafe extern "C" fn(arg1: *mut c_void, value: *const c_char, value_length: usize)>, name: Option<unsafe extern "C" fn(arg1: *mut c_void) -> *const c_char>) -> *mut rocksdb_mergeoperator_t;
    pub fn rocksdb_readoptions_create() -> *mut rocksdb_readoptions_t;
    pub fn rocksdb_readoptions_destroy(arg1: *mut rocksdb_readoptions_t);
    pub fn rocksdb_readoptions_set_verify_checksums(arg1: *mut rocksdb_readoptions_t, arg2: c_uchar);
    pub fn rocksdb_readoptions_set_fill_cache(arg1: *mut rocksdb_readoptions_t, arg2: c_uchar);
    pub fn rocksdb_readoptions_set_snapshot(arg1: *mut rocksdb_readoptions_t, arg2: *const rocksdb_snapshot_t);
    pub fn rocksdb_readoptions_set_iterate_upper_bound(arg1: *mut rocksdb_readoptions_t, key: *const c_char, keylen: usize);
    pub fn rocksdb_readoptions_set_iterate_lower_bound(arg1: *mut rocksdb_readoptions_t, key: *const c_char, keylen: usize);
    pub fn rocksdb_readoptions_set_read_tier(arg1: *mut rocksdb_readoptions_t, arg2: c_int);
    pub fn rocksdb_readoptions_set_tailing(arg1: *mut rocksdb_readoptions_t, arg2: c_uchar);
    pub fn rocksdb_readoptions_set_readahead_size(arg1: *mut rocksdb_readoptions_t, arg2: usize);
    pub fn rocksdb_readoptions_set_prefix_same_as_start(arg1: *mut rocksdb_readoptions_t, arg2: c_uchar);
    pub fn rocksdb_readoptions_set_pin_data(arg1: *mut rocksdb_readoptions_t, arg2: c_uchar);
    pub fn rocksdb_readoptions_set_total_order_seek(arg1: *mut rocksdb_readoptions_t, arg2: c_uchar);
    pub fn rocksdb_readoptions_set_max_skippable_internal_keys(arg1: *mut rocksdb_readoptions_t, arg2: u64);
    pub fn rocksdb_readoptions_set_background_purge_on_iterator_cleanup(arg1: *mut rocksdb_readoptions_t, arg2: c_uchar);
    pub fn rocksdb_readoptions_set_ignore_range_deletions(arg1: *mut rocksdb_readoptions_t, arg2: c_uchar);
    pub fn rocksdb_writeoptions_create() -> *mut rocksdb_writeoptions_t;
    pub fn rocksdb_writeoptions_destroy(arg1: *mut rocksdb_writeoptions_t);
    pub fn rocksdb_writeoptions_set_sync(arg1: *mut rocksdb_writeoptions_t, arg2: c_uchar);
    pub fn rocksdb_writeoptions_disable_WAL(opt: *mut rocksdb_writeoptions_t, disable: c_int);
    pub fn rocksdb_writeoptions_set_ignore_missing_column_families(arg1: *mut rocksdb_writeoptions_t, arg2: c_uchar);
    pub fn rocksdb_writeoptions_set_no_slowdown(arg1: *mut rocksdb_writeoptions_t, arg2: c_uchar);
    pub fn rocksdb_writeoptions_set_low_pri(arg1: *mut rocksdb_writeoptions_t, arg2: c_uchar);
    pub fn rocksdb_writeoptions_set_memtable_insert_hint_per_batch(arg1: *mut rocksdb_writeoptions_t, arg2: c_uchar);
    pub fn rocksdb_compactoptions_create() -> *mut rocksdb_compactoptions_t;
    pub fn rocksdb_compactoptions_destroy(arg1: *mut rocksdb_compactoptions_t);
    pub fn rocksdb_compactoptions_set_exclusive_manual_compaction(arg1: *mut rocksdb_compactoptions_t, arg2: c_uchar);
    pub fn rocksdb_compactoptions_set_bottommost_level_compaction(arg1: *mut rocksdb_compactoptions_t, arg2: c_uchar);
    pub fn rocksdb_compactoptions_set_change_level(arg1: *mut rocksdb_compactoptions_t, arg2: c_uchar);
    pub fn rocksdb_compactoptions_set_target_level(arg1: *mut rocksdb_compactoptions_t, arg2: c_int);
    pub fn rocksdb_flushoptions_create() -> *mut rocksdb_flushoptions_t;
    pub fn rocksdb_flushoptions_destroy(arg1: *mut rocksdb_flushoptions_t);
    pub fn rocksdb_flushoptions_set_wait(arg1: *mut rocksdb_flushoptions_t, arg2: c_uchar);
    pub fn rocksdb_cache_create_lru(capacity: usize) -> *mut rocksdb_cache_t;
    pub fn rocksdb_cache_destroy(cache: *mut rocksdb_cache_t);
    pub fn rocksdb_cache_set_capacity(cache: *mut rocksdb_cache_t, capacity: usize);
    pub fn rocksdb_cache_get_usage(cache: *mut rocksdb_cache_t) -> usize;
    pub fn rocksdb_cache_get_pinned_usage(cache: *mut rocksdb_cache_t) -> usize;
    pub fn rocksdb_dbpath_create(path: *const c_char, target_size: u64) -> *mut rocksdb_dbpath_t;
    pub fn rocksdb_dbpath_destroy(arg1: *mut rocksdb_dbpath_t);
    pub fn rocksdb_create_default_env() -> *mut rocksdb_env_t;
    pub fn rocksdb_create_mem_env() -> *mut rocksdb_env_t;
    pub fn rocksdb_env_set_background_threads(env: *mut rocksdb_env_t, n: c_int);
    pub fn rocksdb_env_set_high_priority_background_threads(env: *mut rocksdb_env_t, n: c_int);
    pub fn rocksdb_env_set_low_priority_background_threads(env: *mut rocksdb_env_t, n: c_int);
    pub fn rocksdb_env_set_bottom_priority_background_threads(env: *mut rocksdb_env_t, n: c_int);
    pub fn rocksdb_env_join_all_threads(env: *mut rocksdb_env_t);
    pub fn rocksdb_env_lower_thread_pool_io_priority(env: *mut rocksdb_env_t);
    pub fn rocksdb_env_lower_high_priority_thread_pool_io_priority(env: *mut rocksdb_env_t);
    pub fn rocksdb_env_lower_thread_pool_cpu_priority(env: *mut rocksdb_env_t);
    pub fn rocksdb_env_lower_high_priority_thread_pool_cpu_priority(env: *mut rocksdb_env_t);
    pub fn rocksdb_env_destroy(arg1: *mut rocksdb_env_t);
    pub fn rocksdb_envoptions_create() -> *mut rocksdb_envoptions_t;
    pub fn rocksdb_envoptions_destroy(opt: *mut rocksdb_envoptions_t);
    pub fn rocksdb_sstfilewriter_create(env: *const rocksdb_envoptions_t, io_options: *const rocksdb_options_t) -> *mut rocksdb_sstfilewriter_t;
    pub fn rocksdb_sstfilewriter_open(writer: *mut rocksdb_sstfilewriter_t, name: *const c_char, errptr: *mut *mut c_char);
    pub fn rocksdb_sstfilewriter_put(writer: *mut rocksdb_sstfilewriter_t, key: *const c_char, keylen: usize, val: *const c_char, vallen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_sstfilewriter_merge(writer: *mut rocksdb_sstfilewriter_t, key: *const c_char, keylen: usize, val: *const c_char, vallen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_sstfilewriter_delete(writer: *mut rocksdb_sstfilewriter_t, key: *const c_char, keylen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_sstfilewriter_finish(writer: *mut rocksdb_sstfilewriter_t, errptr: *mut *mut c_char);
    pub fn rocksdb_sstfilewriter_file_size(writer: *mut rocksdb_sstfilewriter_t, file_size: *mut u64);
    pub fn rocksdb_sstfilewriter_destroy(writer: *mut rocksdb_sstfilewriter_t);
    pub fn rocksdb_ingestexternalfileoptions_create() -> *mut rocksdb_ingestexternalfileoptions_t;
    pub fn rocksdb_ingestexternalfileoptions_set_move_files(opt: *mut rocksdb_ingestexternalfileoptions_t, move_files: c_uchar);
    pub fn rocksdb_ingestexternalfileoptions_set_snapshot_consistency(opt: *mut rocksdb_ingestexternalfileoptions_t, snapshot_consistency: c_uchar);
    pub fn rocksdb_ingestexternalfileoptions_set_allow_global_seqno(opt: *mut rocksdb_ingestexternalfileoptions_t, allow_global_seqno: c_uchar);
    pub fn rocksdb_ingestexternalfileoptions_set_allow_blocking_flush(opt: *mut rocksdb_ingestexternalfileoptions_t, allow_blocking_flush: c_uchar);
    pub fn rocksdb_ingestexternalfileoptions_set_ingest_behind(opt: *mut rocksdb_ingestexternalfileoptions_t, ingest_behind: c_uchar);
    pub fn rocksdb_ingestexternalfileoptions_destroy(opt: *mut rocksdb_ingestexternalfileoptions_t);
    pub fn rocksdb_ingest_external_file(db: *mut rocksdb_t, file_list: *const *const c_char, list_len: usize, opt: *const rocksdb_ingestexternalfileoptions_t, errptr: *mut *mut c_char);
    pub fn rocksdb_ingest_external_file_cf(db: *mut rocksdb_t, handle: *mut rocksdb_column_family_handle_t, file_list: *const *const c_char, list_len: usize, opt: *const rocksdb_ingestexternalfileoptions_t, errptr: *mut *mut c_char);
    pub fn rocksdb_try_catch_up_with_primary(db: *mut rocksdb_t, errptr: *mut *mut c_char);
    pub fn rocksdb_slicetransform_create(state: *mut c_void, destructor: Option<unsafe extern "C" fn(arg1: *mut c_void)>, transform: Option<unsafe extern "C" fn(arg1: *mut c_void, key: *const c_char, length: usize, dst_length: *mut usize) -> *mut c_char>, in_domain: Option<unsafe extern "C" fn(arg1: *mut c_void, key: *const c_char, length: usize) -> c_uchar>, in_range: Option<unsafe extern "C" fn(arg1: *mut c_void, key: *const c_char, length: usize) -> c_uchar>, name: Option<unsafe extern "C" fn(arg1: *mut c_void) -> *const c_char>) -> *mut rocksdb_slicetransform_t;
    pub fn rocksdb_slicetransform_create_fixed_prefix(arg1: usize) -> *mut rocksdb_slicetransform_t;
    pub fn rocksdb_slicetransform_create_noop() -> *mut rocksdb_slicetransform_t;
    pub fn rocksdb_universal_compaction_options_create() -> *mut rocksdb_universal_compaction_options_t;
    pub fn rocksdb_universal_compaction_options_set_size_ratio(arg1: *mut rocksdb_universal_compaction_options_t, arg2: c_int);
    pub fn rocksdb_universal_compaction_options_set_min_merge_width(arg1: *mut rocksdb_universal_compaction_options_t, arg2: c_int);
    pub fn rocksdb_universal_compaction_options_set_max_merge_width(arg1: *mut rocksdb_universal_compaction_options_t, arg2: c_int);
    pub fn rocksdb_universal_compaction_options_set_max_size_amplification_percent(arg1: *mut rocksdb_universal_compaction_options_t, arg2: c_int);
    pub fn rocksdb_universal_compaction_options_set_compression_size_percent(arg1: *mut rocksdb_universal_compaction_options_t, arg2: c_int);
    pub fn rocksdb_universal_compaction_options_set_stop_style(arg1: *mut rocksdb_universal_compaction_options_t, arg2: c_int);
    pub fn rocksdb_universal_compaction_options_destroy(arg1: *mut rocksdb_universal_compaction_options_t);
    pub fn rocksdb_fifo_compaction_options_create() -> *mut rocksdb_fifo_compaction_options_t;
    pub fn rocksdb_fifo_compaction_options_set_max_table_files_size(fifo_opts: *mut rocksdb_fifo_compaction_options_t, size: u64);
    pub fn rocksdb_fifo_compaction_options_destroy(fifo_opts: *mut rocksdb_fifo_compaction_options_t);
    pub fn rocksdb_livefiles_count(arg1: *const rocksdb_livefiles_t) -> c_int;
    pub fn rocksdb_livefiles_column_family_name(arg1: *const rocksdb_livefiles_t, index: c_int) -> *const c_char;
    pub fn rocksdb_livefiles_name(arg1: *const rocksdb_livefiles_t, index: c_int) -> *const c_char;
    pub fn rocksdb_livefiles_level(arg1: *const rocksdb_livefiles_t, index: c_int) -> c_int;
    pub fn rocksdb_livefiles_size(arg1: *const rocksdb_livefiles_t, index: c_int) -> usize;
    pub fn rocksdb_livefiles_smallestkey(arg1: *const rocksdb_livefiles_t, index: c_int, size: *mut usize) -> *const c_char;
    pub fn rocksdb_livefiles_largestkey(arg1: *const rocksdb_livefiles_t, index: c_int, size: *mut usize) -> *const c_char;
    pub fn rocksdb_livefiles_entries(arg1: *const rocksdb_livefiles_t, index: c_int) -> u64;
    pub fn rocksdb_livefiles_deletions(arg1: *const rocksdb_livefiles_t, index: c_int) -> u64;
    pub fn rocksdb_livefiles_destroy(arg1: *const rocksdb_livefiles_t);
    pub fn rocksdb_delete_file_in_range(db: *mut rocksdb_t, start_key: *const c_char, start_key_len: usize, limit_key: *const c_char, limit_key_len: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_delete_file_in_range_cf(db: *mut rocksdb_t, column_family: *mut rocksdb_column_family_handle_t, start_key: *const c_char, start_key_len: usize, limit_key: *const c_char, limit_key_len: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transactiondb_create_column_family(txn_db: *mut rocksdb_transactiondb_t, column_family_options: *const rocksdb_options_t, column_family_name: *const c_char, errptr: *mut *mut c_char) -> *mut rocksdb_column_family_handle_t;
    pub fn rocksdb_transactiondb_open(options: *const rocksdb_options_t, txn_db_options: *const rocksdb_transactiondb_options_t, name: *const c_char, errptr: *mut *mut c_char) -> *mut rocksdb_transactiondb_t;
    pub fn rocksdb_transactiondb_open_column_families(options: *const rocksdb_options_t, txn_db_options: *const rocksdb_transactiondb_options_t, name: *const c_char, num_column_families: c_int, column_family_names: *const *const c_char, column_family_options: *const *const rocksdb_options_t, column_family_handles: *mut *mut rocksdb_column_family_handle_t, errptr: *mut *mut c_char) -> *mut rocksdb_transactiondb_t;
    pub fn rocksdb_transactiondb_create_snapshot(txn_db: *mut rocksdb_transactiondb_t) -> *const rocksdb_snapshot_t;
    pub fn rocksdb_transactiondb_release_snapshot(txn_db: *mut rocksdb_transactiondb_t, snapshot: *const rocksdb_snapshot_t);
    pub fn rocksdb_transaction_begin(txn_db: *mut rocksdb_transactiondb_t, write_options: *const rocksdb_writeoptions_t, txn_options: *const rocksdb_transaction_options_t, old_txn: *mut rocksdb_transaction_t) -> *mut rocksdb_transaction_t;
    pub fn rocksdb_transactiondb_get_prepared_transactions(txn_db: *mut rocksdb_transactiondb_t, cnt: *mut usize) -> *mut *mut rocksdb_transaction_t;
    pub fn rocksdb_transaction_set_name(txn: *mut rocksdb_transaction_t, name: *const c_char, name_len: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transaction_get_name(txn: *mut rocksdb_transaction_t, name_len: *mut usize) -> *mut c_char;
    pub fn rocksdb_transaction_prepare(txn: *mut rocksdb_transaction_t, errptr: *mut *mut c_char);
    pub fn rocksdb_transaction_commit(txn: *mut rocksdb_transaction_t, errptr: *mut *mut c_char);
    pub fn rocksdb_transaction_rollback(txn: *mut rocksdb_transaction_t, errptr: *mut *mut c_char);
    pub fn rocksdb_transaction_set_savepoint(txn: *mut rocksdb_transaction_t);
    pub fn rocksdb_transaction_rollback_to_savepoint(txn: *mut rocksdb_transaction_t, errptr: *mut *mut c_char);
    pub fn rocksdb_transaction_destroy(txn: *mut rocksdb_transaction_t);
    pub fn rocksdb_transaction_get_writebatch_wi(txn: *mut rocksdb_transaction_t) -> *mut rocksdb_writebatch_wi_t;
    pub fn rocksdb_transaction_rebuild_from_writebatch(txn: *mut rocksdb_transaction_t, writebatch: *mut rocksdb_writebatch_t, errptr: *mut *mut c_char);
    pub fn rocksdb_transaction_get_snapshot(txn: *mut rocksdb_transaction_t) -> *const rocksdb_snapshot_t;
    pub fn rocksdb_transaction_get_pinned(txn: *mut rocksdb_transaction_t, options: *const rocksdb_readoptions_t, key: *const c_char, klen: usize, errptr: *mut *mut c_char) -> *mut rocksdb_pinnableslice_t;
    pub fn rocksdb_transaction_get_pinned_cf(txn: *mut rocksdb_transaction_t, options: *const rocksdb_readoptions_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, klen: usize, errptr: *mut *mut c_char) -> *mut rocksdb_pinnableslice_t;
    pub fn rocksdb_transaction_get_pinned_for_update(txn: *mut rocksdb_transaction_t, options: *const rocksdb_readoptions_t, key: *const c_char, klen: usize, exclusive: c_uchar, errptr: *mut *mut c_char) -> *mut rocksdb_pinnableslice_t;
    pub fn rocksdb_transaction_get_pinned_for_update_cf(txn: *mut rocksdb_transaction_t, options: *const rocksdb_readoptions_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, klen: usize, exclusive: c_uchar, errptr: *mut *mut c_char) -> *mut rocksdb_pinnableslice_t;
    pub fn rocksdb_transaction_multi_get(txn: *mut rocksdb_transaction_t, options: *const rocksdb_readoptions_t, num_keys: usize, keys_list: *const *const c_char, keys_list_sizes: *const usize, values_list: *mut *mut c_char, values_list_sizes: *mut usize, errs: *mut *mut c_char);
    pub fn rocksdb_transaction_multi_get_cf(txn: *mut rocksdb_transaction_t, options: *const rocksdb_readoptions_t, column_families: *const *const rocksdb_column_family_handle_t, num_keys: usize, keys_list: *const *const c_char, keys_list_sizes: *const usize, values_list: *mut *mut c_char, values_list_sizes: *mut usize, errs: *mut *mut c_char);
    pub fn rocksdb_transactiondb_get_pinned(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_readoptions_t, key: *const c_char, klen: usize, errptr: *mut *mut c_char) -> *mut rocksdb_pinnableslice_t;
    pub fn rocksdb_transactiondb_get_pinned_cf(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_readoptions_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, keylen: usize, errptr: *mut *mut c_char) -> *mut rocksdb_pinnableslice_t;
    pub fn rocksdb_transactiondb_multi_get(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_readoptions_t, num_keys: usize, keys_list: *const *const c_char, keys_list_sizes: *const usize, values_list: *mut *mut c_char, values_list_sizes: *mut usize, errs: *mut *mut c_char);
    pub fn rocksdb_transactiondb_multi_get_cf(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_readoptions_t, column_families: *const *const rocksdb_column_family_handle_t, num_keys: usize, keys_list: *const *const c_char, keys_list_sizes: *const usize, values_list: *mut *mut c_char, values_list_sizes: *mut usize, errs: *mut *mut c_char);
    pub fn rocksdb_transaction_put(txn: *mut rocksdb_transaction_t, key: *const c_char, klen: usize, val: *const c_char, vlen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transaction_put_cf(txn: *mut rocksdb_transaction_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, klen: usize, val: *const c_char, vlen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transactiondb_put(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_writeoptions_t, key: *const c_char, klen: usize, val: *const c_char, vlen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transactiondb_put_cf(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_writeoptions_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, keylen: usize, val: *const c_char, vallen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transactiondb_write(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_writeoptions_t, batch: *mut rocksdb_writebatch_t, errptr: *mut *mut c_char);
    pub fn rocksdb_transaction_merge(txn: *mut rocksdb_transaction_t, key: *const c_char, klen: usize, val: *const c_char, vlen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transaction_merge_cf(txn: *mut rocksdb_transaction_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, klen: usize, val: *const c_char, vlen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transactiondb_merge(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_writeoptions_t, key: *const c_char, klen: usize, val: *const c_char, vlen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transactiondb_merge_cf(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_writeoptions_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, klen: usize, val: *const c_char, vlen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transaction_delete(txn: *mut rocksdb_transaction_t, key: *const c_char, klen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transaction_delete_cf(txn: *mut rocksdb_transaction_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, klen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transactiondb_delete(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_writeoptions_t, key: *const c_char, klen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transactiondb_delete_cf(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_writeoptions_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, keylen: usize, errptr: *mut *mut c_char);
    pub fn rocksdb_transaction_create_iterator(txn: *mut rocksdb_transaction_t, options: *const rocksdb_readoptions_t) -> *mut rocksdb_iterator_t;
    pub fn rocksdb_transaction_create_iterator_cf(txn: *mut rocksdb_transaction_t, options: *const rocksdb_readoptions_t, column_family: *mut rocksdb_column_family_handle_t) -> *mut rocksdb_iterator_t;
    pub fn rocksdb_transactiondb_create_iterator(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_readoptions_t) -> *mut rocksdb_iterator_t;
    pub fn rocksdb_transactiondb_create_iterator_cf(txn_db: *mut rocksdb_transactiondb_t, options: *const rocksdb_readoptions_t, column_family: *mut rocksdb_column_family_handle_t) -> *mut rocksdb_iterator_t;
    pub fn rocksdb_transactiondb_close(txn_db: *mut rocksdb_transactiondb_t);
    pub fn rocksdb_optimistictransactiondb_open(options: *const rocksdb_options_t, name: *const c_char, errptr: *mut *mut c_char) -> *mut rocksdb_optimistictransactiondb_t;
    pub fn rocksdb_optimistictransactiondb_open_column_families(options: *const rocksdb_options_t, name: *const c_char, num_column_families: c_int, column_family_names: *const *const c_char, column_family_options: *const *const rocksdb_options_t, column_family_handles: *mut *mut rocksdb_column_family_handle_t, errptr: *mut *mut c_char) -> *mut rocksdb_optimistictransactiondb_t;
    pub fn rocksdb_optimistictransactiondb_get_base_db(otxn_db: *mut rocksdb_optimistictransactiondb_t) -> *mut rocksdb_t;
    pub fn rocksdb_optimistictransactiondb_close_base_db(base_db: *mut rocksdb_t);
    pub fn rocksdb_optimistictransaction_begin(otxn_db: *mut rocksdb_optimistictransactiondb_t, write_options: *const rocksdb_writeoptions_t, otxn_options: *const rocksdb_optimistictransaction_options_t, old_txn: *mut rocksdb_transaction_t) -> *mut rocksdb_transaction_t;
    pub fn rocksdb_optimistictransactiondb_write(otxn_db: *mut rocksdb_optimistictransactiondb_t, options: *const rocksdb_writeoptions_t, batch: *mut rocksdb_writebatch_t, errptr: *mut *mut c_char);
    pub fn rocksdb_optimistictransactiondb_close(otxn_db: *mut rocksdb_optimistictransactiondb_t);
    pub fn rocksdb_transactiondb_options_create() -> *mut rocksdb_transactiondb_options_t;
    pub fn rocksdb_transactiondb_options_destroy(opt: *mut rocksdb_transactiondb_options_t);
    pub fn rocksdb_transactiondb_options_set_max_num_locks(opt: *mut rocksdb_transactiondb_options_t, max_num_locks: i64);
    pub fn rocksdb_transactiondb_options_set_num_stripes(opt: *mut rocksdb_transactiondb_options_t, num_stripes: usize);
    pub fn rocksdb_transactiondb_options_set_transaction_lock_timeout(opt: *mut rocksdb_transactiondb_options_t, txn_lock_timeout: i64);
    pub fn rocksdb_transactiondb_options_set_default_lock_timeout(opt: *mut rocksdb_transactiondb_options_t, default_lock_timeout: i64);
    pub fn rocksdb_transaction_options_create() -> *mut rocksdb_transaction_options_t;
    pub fn rocksdb_transaction_options_destroy(opt: *mut rocksdb_transaction_options_t);
    pub fn rocksdb_transaction_options_set_set_snapshot(opt: *mut rocksdb_transaction_options_t, v: c_uchar);
    pub fn rocksdb_transaction_options_set_deadlock_detect(opt: *mut rocksdb_transaction_options_t, v: c_uchar);
    pub fn rocksdb_transaction_options_set_lock_timeout(opt: *mut rocksdb_transaction_options_t, lock_timeout: i64);
    pub fn rocksdb_transaction_options_set_expiration(opt: *mut rocksdb_transaction_options_t, expiration: i64);
    pub fn rocksdb_transaction_options_set_deadlock_detect_depth(opt: *mut rocksdb_transaction_options_t, depth: i64);
    pub fn rocksdb_transaction_options_set_max_write_batch_size(opt: *mut rocksdb_transaction_options_t, size: usize);
    pub fn rocksdb_optimistictransaction_options_create() -> *mut rocksdb_optimistictransaction_options_t;
    pub fn rocksdb_optimistictransaction_options_destroy(opt: *mut rocksdb_optimistictransaction_options_t);
    pub fn rocksdb_optimistictransaction_options_set_set_snapshot(opt: *mut rocksdb_optimistictransaction_options_t, v: c_uchar);
    pub fn rocksdb_free(ptr: *mut c_void);
    pub fn rocksdb_get_pinned(db: *mut rocksdb_t, options: *const rocksdb_readoptions_t, key: *const c_char, keylen: usize, errptr: *mut *mut c_char) -> *mut rocksdb_pinnableslice_t;
    pub fn rocksdb_get_pinned_cf(db: *mut rocksdb_t, options: *const rocksdb_readoptions_t, column_family: *mut rocksdb_column_family_handle_t, key: *const c_char, keylen: usize, errptr: *mut *mut c_char) -> *mut rocksdb_pinnableslice_t;
    pub fn rocksdb_pinnableslice_destroy(v: *mut rocksdb_pinnableslice_t);
    pub fn rocksdb_pinnableslice_value(t: *const rocksdb_pinnableslice_t, vlen: *mut usize) -> *const c_char;
    pub fn rocksdb_memory_consumers_create() -> *mut rocksdb_memory_consumers_t;
    pub fn rocksdb_memory_consumers_add_db(consumers: *mut rocksdb_memory_consumers_t, db: *mut rocksdb_t);
    pub fn rocksdb_memory_consumers_add_cache(consumers: *mut rocksdb_memory_consumers_t, cache: *mut rocksdb_cache_t);
    pub fn rocksdb_memory_consumers_destroy(consumers: *mut rocksdb_memory_consumers_t);
    pub fn rocksdb_approximate_memory_usage_create(consumers: *mut rocksdb_memory_consumers_t, errptr: *mut *mut c_char) -> *mut rocksdb_memory_usage_t;
    pub fn rocksdb_approximate_memory_usage_destroy(usage: *mut rocksdb_memory_usage_t);
    pub fn rocksdb_approximate_memory_usage_get_mem_table_total(memory_usage: *mut rocksdb_memory_usage_t) -> u64;
    pub fn rocksdb_approximate_memory_usage_get_mem_table_unflushed(memory_usage: *mut rocksdb_memory_usage_t) -> u64;
    pub fn rocksdb_approximate_memory_usage_get_mem_table_readers_total(memory_usage: *mut rocksdb_memory_usage_t) -> u64;
    pub fn rocksdb_approximate_memory_usage_get_cache_total(memory_usage: *mut rocksdb_memory_usage_t) -> u64;
    pub fn rocksdb_options_set_dump_malloc_stats(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_options_set_memtable_whole_key_filtering(arg1: *mut rocksdb_options_t, arg2: c_uchar);
    pub fn rocksdb_cancel_all_background_work(db: *mut rocksdb_t, wait: c_uchar);
}
