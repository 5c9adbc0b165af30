//! Disk space: the warning before it runs out, and `POST /v1/defragment`, which returns unused space of this node's
//! state file to the file system.

use axum::Json;
use axum::http::Method;
use node::{DiskQuota, DiskStatus, GroupStatus, SpaceLevel};
use quorate_api::status::{self as api, Defragmented};
use types::{ErrorCode, Problem, Role};

use super::{HttpProblem, RequestState};
use crate::route::{Content, Route};

/// Multiple of the space that writes need, below which the server warns.
const SCARCE_TIMES: u64 = 2;
const MIB: u64 = 1024 * 1024;

pub(super) fn routes() -> Vec<Route> {
    let summary = "Defragment this node's state file, which stores the keys and values. The file's unused space is \
        returned to the file system";
    vec![
        Route::new(Method::POST, "/v1/defragment", defragment, "defragment", summary)
            .response(
                200,
                Content::json::<Defragmented>("The state file's length before and after defragmentation."),
            )
            .errors(&[429, 503, 504, 507]),
    ]
}

/// `POST /v1/defragment`.
async fn defragment(state: RequestState) -> Result<Json<Defragmented>, HttpProblem> {
    let shrunk = state.node()?.shrink().await?;
    if let Some(lacks) = shrunk.lacks_room {
        let (required, free) = (lacks.required_bytes, lacks.free_bytes);
        let problem = if free < required {
            Problem::not_applied(
                ErrorCode::NoSpace,
                format!("a shorter copy of the state file needs {required} bytes, and {free} are free"),
                "delete more keys and compact their history, or free disk space on this node, then send it again",
            )
        } else {
            Problem::not_applied(
                ErrorCode::NoSpace,
                "a shorter copy of the state file could not be written: the node lacked space or a file handle meanwhile",
                "read the node's log for the cause, then send it again",
            )
        };
        return Err(problem.into());
    }
    Ok(Json(Defragmented { before_bytes: shrunk.before_bytes, after_bytes: shrunk.after_bytes }))
}

/// A leader's warning about a shard that is at or near its disk quota.
pub(super) fn quota_warning(group: &GroupStatus) -> Option<String> {
    let quota = group.disk_quota.filter(|quota| group.role == Role::Leader && quota.is_near())?;
    let effect = if quota.is_reached() { ", and rejects new data" } else { "" };
    Some(format!(
        "keyspace {} uses {} of the {} bytes of its disk quota in shard {}{effect}; {}",
        group.keyspace,
        quota.used_bytes,
        quota.limit_bytes,
        group.shard,
        DiskQuota::NEXT_STEP
    ))
}

/// The disk's status as a field of a body.
pub(super) fn in_body(status: DiskStatus) -> api::DiskStatus {
    let DiskStatus { free_bytes, required_bytes, room, state_file_bytes, shrink_lacks_bytes, .. } = status;
    api::DiskStatus {
        free_bytes,
        required_bytes,
        room: match room {
            SpaceLevel::Nothing => api::SpaceLevel::Nothing,
            SpaceLevel::Freeing => api::SpaceLevel::Freeing,
            SpaceLevel::Following => api::SpaceLevel::Following,
            SpaceLevel::Everything => api::SpaceLevel::Everything,
        },
        state_file_bytes,
        shrink_lacks_bytes,
    }
}

/// The disk's content as a field of a body.
pub(super) fn usage(disk: &DiskStatus) -> api::DiskUsage {
    let usage = disk.usage;
    api::DiskUsage {
        data_bytes: usage.data_bytes,
        history_bytes: usage.history_bytes,
        streams_bytes: usage.streams_bytes(),
        idempotency_bytes: usage.idempotency_bytes,
        free_pages_bytes: disk.occupied_bytes.saturating_sub(usage.state_file_bytes()),
    }
}

/// The warning of a node that cannot catch up, although it may have room for puts.
pub(super) fn snapshot_warning(disk: &DiskStatus) -> Option<String> {
    Some(format!(
        "this node has refused a snapshot, which needs {} MiB of free space beside the replica that it replaces ({} MiB \
         free); if a replica lags, free disk space on this node, enlarge its disk, or replace the disk",
        disk.snapshot_lacks_bytes?.div_ceil(MIB),
        disk.free_bytes? / MIB
    ))
}

/// Warning for an operator if disk space is short, or soon will be.
pub(super) fn warning(disk: &DiskStatus) -> Option<String> {
    let free_bytes = disk.free_bytes?;
    let (free, required) = (free_bytes / MIB, disk.required_bytes.div_ceil(MIB));
    let refused = match disk.room {
        SpaceLevel::Nothing => "the disk is full: all writes are rejected, including deletes",
        SpaceLevel::Freeing | SpaceLevel::Following => {
            "the disk is nearly full: only writes that free space are accepted"
        }
        SpaceLevel::Everything if free_bytes < disk.append_required_bytes => {
            "the disk is filling up: puts are accepted, but appends to streams are refused"
        }
        SpaceLevel::Everything if free_bytes < disk.required_bytes.saturating_mul(SCARCE_TIMES) => {
            "the disk is filling up: all writes are still accepted"
        }
        SpaceLevel::Everything => return None,
    };
    let shrink = disk.shrink_lacks_bytes.map_or(String::new(), |lacks| {
        format!("; returning unused space of the state file needs {} MiB free", lacks.div_ceil(MIB))
    });
    let kept = match disk.kept_bytes / MIB {
        0 => String::new(),
        mib => {
            format!("; {mib} MiB of removed data return once the running backups and snapshots have ended")
        }
    };
    let pages = match disk.free_pages_bytes / MIB {
        0 => String::new(),
        mib => format!("; `quorate defragment` returns about {mib} MiB of free pages to the file system"),
    };
    let appends = disk.append_required_bytes.div_ceil(MIB);
    let needs = match disk.room {
        SpaceLevel::Everything => format!("appends need {appends} MiB, puts need {required} MiB"),
        _ => format!("puts need {required} MiB"),
    };
    Some(format!("{refused} ({free} MiB free, {needs}){kept}{pages}{shrink}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(free_mib: u64, room: SpaceLevel) -> DiskStatus {
        DiskStatus {
            free_bytes: Some(free_mib * MIB),
            free_pages_bytes: 0,
            required_bytes: 128 * MIB,
            append_required_bytes: 512 * MIB,
            room,
            state_file_bytes: 0,
            occupied_bytes: 0,
            waste_bytes: 0,
            kept_bytes: 0,
            snapshot_lacks_bytes: None,
            usage: Default::default(),
            shrink_lacks_bytes: None,
        }
    }

    #[test]
    fn holes_are_no_free_pages() {
        let sparse =
            DiskStatus { state_file_bytes: 9 * MIB, occupied_bytes: MIB, ..status(0, SpaceLevel::Nothing) };
        assert_eq!(usage(&sparse).free_pages_bytes, MIB);
    }

    #[test]
    fn a_warning_names_a_backup_and_a_refused_snapshot() {
        let kept = DiskStatus { kept_bytes: 200 * MIB, ..status(60, SpaceLevel::Freeing) };
        assert!(warning(&kept).unwrap().contains("200 MiB of removed data return once the running backups"));
        assert_eq!(snapshot_warning(&kept), None);
        let stuck =
            DiskStatus { snapshot_lacks_bytes: Some(500 * MIB), ..status(178, SpaceLevel::Everything) };
        assert!(snapshot_warning(&stuck).unwrap().contains("needs 500 MiB"));
    }

    #[test]
    fn a_disk_is_warned_of_before_it_is_short() {
        assert_eq!(warning(&status(512, SpaceLevel::Everything)), None);
        assert_eq!(warning(&DiskStatus { free_bytes: None, ..status(0, SpaceLevel::Everything) }), None);
        assert_eq!(
            warning(&status(511, SpaceLevel::Everything)).unwrap(),
            "the disk is filling up: puts are accepted, but appends to streams are refused (511 MiB free, appends need \
             512 MiB, puts need 128 MiB)"
        );
        let short = DiskStatus { shrink_lacks_bytes: Some(200 * MIB), ..status(60, SpaceLevel::Freeing) };
        assert_eq!(
            warning(&short).unwrap(),
            "the disk is nearly full: only writes that free space are accepted (60 MiB free, puts need 128 MiB); \
             returning unused space of the state file needs 200 MiB free"
        );
    }
}
