//! The copy of each applied plan in a survivor's data directory, for the list of lost writes. No server reads it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use host::disk::requests;

use super::{ApplyOutcome, OfflineError, Plan, RecoveryError};

/// The file's name has the number of the cluster's recovery between this prefix and this suffix.
const NAME: (&str, &str) = ("RECOVERY-PLAN-", ".json");

fn name_of(plan: &Plan) -> String {
    let number = plan.topology.stages.iter().filter(|stage| stage.is_recovery).count();
    format!("{}{number}{}", NAME.0, NAME.1)
}

/// The file in which a survivor keeps this plan.
pub fn plan_file(data_dir: &Path, plan: &Plan) -> PathBuf {
    data_dir.join(name_of(plan))
}

/// The file with the last plan that a survivor has applied; `None` if it keeps no plan.
pub fn newest_plan_file(data_dir: &Path) -> Option<PathBuf> {
    let numbered = fs::read_dir(data_dir).ok()?.flatten().filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let number: u32 = name.strip_prefix(NAME.0)?.strip_suffix(NAME.1)?.parse().ok()?;
        Some((number, entry.path()))
    });
    numbered.max().map(|(_, path)| path)
}

/// Makes the plan's file durable, and then runs `apply`. A plan that does not take effect leaves the earlier file.
pub(super) fn keep_while(
    data_dir: &Path,
    plan: &Plan,
    apply: impl FnOnce() -> Result<ApplyOutcome, RecoveryError>,
) -> Result<ApplyOutcome, OfflineError> {
    let bytes = serde_json::to_vec(plan).expect("a plan is plain data");
    replace_while(data_dir, &name_of(plan), &bytes, apply)
}

fn replace_while(
    data_dir: &Path,
    name: &str,
    bytes: &[u8],
    apply: impl FnOnce() -> Result<ApplyOutcome, RecoveryError>,
) -> Result<ApplyOutcome, OfflineError> {
    let earlier = fs::read(data_dir.join(name)).ok();
    if earlier.as_deref() == Some(bytes) {
        return Ok(apply()?);
    }
    requests::write_for_node(data_dir, name, bytes).map_err(OfflineError::PlanFile)?;
    let outcome = apply();
    let restored = match (&outcome, earlier) {
        // An error of the disk can follow the change.
        (Ok(ApplyOutcome::Applied) | Err(RecoveryError::Disk(_)), _) | (Ok(_), None) => Ok(()),
        (_, Some(earlier)) => requests::write_for_node(data_dir, name, &earlier),
        (Err(_), None) => requests::remove_if_present(data_dir, name),
    };
    let outcome = outcome?;
    restored.map(|()| outcome).map_err(OfflineError::PlanFile)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plan_that_takes_effect_is_kept() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (path, name) = (directory.path(), "RECOVERY-PLAN-1.json");
        fs::write(path.join(storage::STATE_FILE), "").expect("it is written");
        let kept = || fs::read_to_string(path.join(name)).ok();
        let try_plan = |plan: &str, outcome: Result<ApplyOutcome, RecoveryError>| {
            let apply = || {
                assert_eq!(kept().as_deref(), Some(plan), "the file precedes the change");
                outcome
            };
            replace_while(path, name, plan.as_bytes(), apply).is_ok()
        };
        assert!(!try_plan("refused", Err(RecoveryError::HasQuorum)));
        assert_eq!(kept(), None);
        assert!(try_plan("applied", Ok(ApplyOutcome::Applied)));
        assert!(!try_plan("refused", Err(RecoveryError::HasQuorum)));
        assert!(try_plan("planned again", Ok(ApplyOutcome::AppliedBefore)));
        assert_eq!(kept().as_deref(), Some("applied"));
    }

    #[test]
    fn the_newest_plan_has_the_highest_number() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path();
        assert_eq!(newest_plan_file(path), None);
        for name in ["RECOVERY-PLAN-9.json", "RECOVERY-PLAN-10.json", "RECOVERY-PLAN-11.json.tmp", "RECOVERY"]
        {
            fs::write(path.join(name), "").expect("it is written");
        }
        assert_eq!(newest_plan_file(path), Some(path.join("RECOVERY-PLAN-10.json")));
    }
}
