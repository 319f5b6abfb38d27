//! Masters that were restored from a backup which lacks a network, or whose table is damaged.

use super::*;
use prost::Message as _;
use ring::digest::{Context, SHA256, digest};
use std::{fs, path::PathBuf};
use tepui_protocol::peer::{RowsFrame, rows_frame::Kind};

const MAGIC_BYTES: usize = 8;
const CHECKSUM_BYTES: usize = 32;

fn backup_file(cluster: &NamespaceCluster) -> PathBuf {
    cluster.dir.path().join("backup")
}

fn back_up(cluster: &NamespaceCluster) -> Result<()> {
    let output = format!("master backup --output {}", backup_file(cluster).display());
    cluster.tepui(&output, &[]).map(drop)
}

/// Returns once the agents have registered with the restored master.
fn restore(cluster: &mut NamespaceCluster) -> Result<()> {
    cluster.master.kill()?;
    let (input, dir) = (backup_file(cluster), cluster.dir.path().join("master"));
    fs::remove_dir_all(&dir)?;
    let (input, dir) = (input.display(), dir.display());
    cluster.tepui(
        &format!("master restore --input {input} --work-dir {dir}"),
        &[],
    )?;
    cluster.restart_master()?;
    for host in ["0", "1"] {
        eventually(|| cluster.tepui(&format!("run --attribute host={host} -- true"), &[]))?;
    }
    Ok(())
}

/// Asks a server from the only task on the first host, without the master.
fn ask_from_task(cluster: &NamespaceCluster, server: &str) -> Result<String> {
    let dir = cluster.work_dir(0);
    let script = format!(
        "nsenter --net=$(echo {}/networks/*/ns) {}",
        dir.display(),
        ask(server)
    );
    eventually(|| on_host(cluster, 0, &script))
}

#[test]
fn tasks_keep_a_network_that_the_backup_lacks_until_it_is_created_again() -> Result<()> {
    with_cluster(|cluster| {
        back_up(cluster)?;
        let create = "network create later --subnet 10.65.0.0/16";
        cluster.tepui(create, &[])?;
        let near = serve(cluster, "near", "later", 0)?;
        let far = serve(cluster, "far", "later", 1)?;
        restore(cluster)?;
        refused(cluster.tepui("network show later", &[]), "no such network")?;
        let copy = cluster.work_dir(0).join("meta/networks.json");
        eventually(|| on_host(cluster, 0, &format!("grep orphans {}", copy.display())))?;
        assert_eq!(ask_from_task(cluster, &far)?, near);

        // A restarted agent keeps it too, and repairs it.
        cluster.agents[0].kill()?;
        on_host(cluster, 0, "ip link delete tpnet2-vx; iptables -w -F")?;
        cluster.agents[0] = cluster.spawn_agent(0, &[])?;
        assert_eq!(ask_from_task(cluster, &far)?, near);

        let other = cluster.tepui("network create other --subnet 10.66.0.0/16", &[]);
        refused(other, "create that network again first")?;
        cluster.tepui(create, &[])?;
        let newcomer = serve(cluster, "newcomer", "later", 1)?;
        assert_eq!(ask_from_task(cluster, &newcomer)?, near);
        assert_eq!(ask_from_task(cluster, &far)?, near);
        Ok(())
    })
}

fn replace(bytes: &mut [u8], old: &[u8], new: &[u8]) -> Result<()> {
    let start = bytes.windows(old.len()).position(|window| window == old);
    bytes[start.context("the backup lacks these bytes")?..][..old.len()].copy_from_slice(new);
    Ok(())
}

/// Returns the checksum of the keys and values in a backup's frames.
fn checksum_of_rows(mut frames: &[u8]) -> Result<Vec<u8>> {
    let mut checksum = Context::new(&SHA256);
    while !frames.is_empty() {
        if let Some(Kind::Rows(rows)) = RowsFrame::decode_length_delimited(&mut frames)?.kind {
            for part in rows
                .rows
                .iter()
                .flat_map(|row| [&row.key[..], &row.value[..]])
            {
                checksum.update(&(part.len() as u64).to_be_bytes());
                checksum.update(part);
            }
        }
    }
    Ok(checksum.finish().as_ref().to_vec())
}

#[test]
fn masters_that_cannot_read_a_network_say_so_and_change_none() -> Result<()> {
    with_cluster(|cluster| {
        let near = serve(cluster, "near", "front", 0)?;
        let far = serve(cluster, "far", "front", 1)?;
        back_up(cluster)?;
        let mut backup = fs::read(backup_file(cluster))?;
        backup.truncate(backup.len() - CHECKSUM_BYTES);
        let frames = &mut backup[MAGIC_BYTES..];
        let intact = checksum_of_rows(frames)?;
        replace(frames, b"10.64.0.0/16", b"10.64.0.0/xx")?;
        let damaged = checksum_of_rows(frames)?;
        replace(frames, &intact, &damaged)?;
        backup.extend(digest(&SHA256, &backup).as_ref());
        fs::write(backup_file(cluster), backup)?;
        restore(cluster)?;

        let problem = "virtual networks cannot be read";
        let status = String::from_utf8(cluster.command("status")?.output()?.stdout)?;
        ensure!(status.contains(problem), "{status}");
        for change in ["create more --subnet 10.66.0.0/16", "remove front"] {
            refused(cluster.tepui(&format!("network {change}"), &[]), problem)?;
        }
        assert_eq!(ask_from_task(cluster, &far)?, near);
        Ok(())
    })
}
