//! A stand-in for `libnvidia-ml.so.1`, with the functions that the agent calls.
//!
//! Each GPU is a file in the directory `$FAKE_GPUS`, or else in `/etc/fake-gpus`. Its name is the GPU's
//! index, and it has the line `MODEL,MEGABYTES,BUSY_PERCENT,USED_MEGABYTES,MEMORY_ERRORS`. A GPU whose
//! file is gone has fallen off the bus.
#![expect(unsafe_code, reason = "it implements a C interface")]

use std::{
    ffi::{CStr, c_char},
    mem::MaybeUninit,
    path::PathBuf,
};

const SUCCESS: u32 = 0;
const NOT_FOUND: u32 = 6;
const GPU_IS_LOST: u32 = 15;
const UUID_PREFIX: &str = "GPU-5eed0000-0000-0000-0000-00000000000";

/// Where a function puts its result.
type Out<'a, T> = &'a mut MaybeUninit<T>;

/// `nvmlDevice_t`: the index plus one.
#[repr(transparent)]
#[derive(Clone, Copy)]
struct Device(usize);

/// `nvmlMemory_v2_t`
#[repr(C)]
struct Memory {
    version: u32,
    total: u64,
    reserved: u64,
    free: u64,
    used: u64,
}

struct Gpu {
    model: String,
    total_bytes: u64,
    busy_percent: u32,
    used_bytes: u64,
    errors: u64,
}

impl Device {
    fn index(self) -> usize {
        self.0 - 1
    }

    fn read(self) -> Option<Gpu> {
        let dir = std::env::var_os("FAKE_GPUS").unwrap_or("/etc/fake-gpus".into());
        let file = PathBuf::from(dir).join(self.index().to_string());
        let text = std::fs::read_to_string(file).ok()?;
        let mut fields = text.trim().split(',');
        let model = fields.next()?.to_owned();
        let mut number = || fields.next()?.parse::<u64>().ok();
        Some(Gpu {
            model,
            total_bytes: number()? << 20,
            busy_percent: number()? as u32,
            used_bytes: number()? << 20,
            errors: number()?,
        })
    }

    fn answer<T>(self, out: Out<'_, T>, value: impl FnOnce(Gpu) -> T) -> u32 {
        self.read().map_or(GPU_IS_LOST, |gpu| {
            out.write(value(gpu));
            SUCCESS
        })
    }
}

/// Returns a C string of a size that every buffer of NVML has.
fn c_text(text: &str) -> [u8; 64] {
    let mut buffer = [0; 64];
    buffer[..text.len()].copy_from_slice(text.as_bytes());
    buffer
}

#[unsafe(no_mangle)]
extern "C" fn nvmlInit_v2() -> u32 {
    SUCCESS
}

#[unsafe(no_mangle)]
extern "C" fn nvmlShutdown() -> u32 {
    SUCCESS
}

#[unsafe(no_mangle)]
extern "C" fn nvmlDeviceGetCount_v2(count: Out<'_, u32>) -> u32 {
    let present = (1..=8).take_while(|handle| Device(*handle).read().is_some());
    count.write(present.count() as u32);
    SUCCESS
}

#[unsafe(no_mangle)]
extern "C" fn nvmlDeviceGetHandleByIndex_v2(index: u32, out: Out<'_, Device>) -> u32 {
    let device = Device(index as usize + 1);
    device.answer(out, |_| device)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn nvmlDeviceGetHandleByUUID(uuid: *const c_char, out: Out<'_, Device>) -> u32 {
    // SAFETY: The caller passes a C string.
    let uuid = unsafe { CStr::from_ptr(uuid) }.to_string_lossy();
    let index = uuid.strip_prefix(UUID_PREFIX);
    let index = index.and_then(|digit| digit.parse().ok());
    index.map_or(NOT_FOUND, |index| nvmlDeviceGetHandleByIndex_v2(index, out))
}

#[unsafe(no_mangle)]
extern "C" fn nvmlDeviceGetUUID(device: Device, out: Out<'_, [u8; 64]>, _length: u32) -> u32 {
    device.answer(out, |_| c_text(&format!("{UUID_PREFIX}{}", device.index())))
}

#[unsafe(no_mangle)]
extern "C" fn nvmlDeviceGetName(device: Device, out: Out<'_, [u8; 64]>, _length: u32) -> u32 {
    device.answer(out, |gpu| c_text(&gpu.model))
}

#[unsafe(no_mangle)]
extern "C" fn nvmlDeviceGetMinorNumber(device: Device, out: Out<'_, u32>) -> u32 {
    device.answer(out, |_| device.index() as u32)
}

#[unsafe(no_mangle)]
extern "C" fn nvmlDeviceGetMemoryInfo_v2(device: Device, out: Out<'_, Memory>) -> u32 {
    device.answer(out, |gpu| Memory {
        version: 0,
        total: gpu.total_bytes,
        reserved: 0,
        free: gpu.total_bytes - gpu.used_bytes,
        used: gpu.used_bytes,
    })
}

#[unsafe(no_mangle)]
extern "C" fn nvmlDeviceGetUtilizationRates(device: Device, out: Out<'_, [u32; 2]>) -> u32 {
    device.answer(out, |gpu| [gpu.busy_percent, 0])
}

#[unsafe(no_mangle)]
extern "C" fn nvmlDeviceGetTotalEccErrors(
    device: Device,
    _error_type: u32,
    _counter_type: u32,
    out: Out<'_, u64>,
) -> u32 {
    device.answer(out, |gpu| gpu.errors)
}
