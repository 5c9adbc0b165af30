//! Deliberate bugs, which prove that the tests of permissions and of clients' caches can fail.
//!
//! Only a build with the feature `planted` can choose a bug. In all other builds, [`has_bug!`](crate::has_bug) is the
//! constant `false`. The feature is tested here and not in the macro, so other crates need no feature of their own.

use std::sync::OnceLock;

use types::Problem;

use crate::{invalid, words::words};

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A read that bypasses the event loop is not checked.
    SharedReadUnchecked,
    /// Only the first branch of a transaction is checked.
    ElseBranchUnchecked,
    /// A range is allowed if its first name is allowed.
    RangeCheckedByStart,
    /// A Redis script may use keys that it does not declare, whatever its user's rights are.
    ScriptUnrestricted,
    /// A watch continues after its grant is revoked.
    WatchOutlivesGrant,
    /// A node that is cut off uses its policy beyond `stale_s`.
    StalePolicyForever,
    /// A node that has never read `meta` admits everybody.
    EmptyMetaIsOpen,
    /// A node with `root_password_file` admits everybody until the cluster has its first user.
    OpenBeforeFirstRecord,
    /// The administrator of a keyspace can change every user.
    AdminResetsRoot,
    /// A certificate's name counts at every API.
    CertificateOfOtherApi,
    /// The tokens of a removed user work for a new user of the same name.
    RecreatedUserKeepsToken,
    /// A backup has the users, although its caller may only read keyspaces.
    BackupHasUsers,
    /// The audit record is written after its change.
    AuditRowAfterChange,
    /// Tracking misses a change between a read and the registration of its key.
    TrackingMissesOvertakenRead,
    /// A node that is cut off leaves its clients' caches as they are.
    TrackingTrustsSilence,
    /// The keys of all issuers verify a token.
    KeyOfOtherIssuer,
    /// A token for any audience logs in.
    AudienceUnchecked,
    /// A token's header chooses the algorithm, although its key names another.
    AlgorithmFromToken,
    /// A token without a binding logs in.
    UnboundTokenAdmitted,
    /// A token never expires once it is verified.
    CacheIgnoresExpiry,
    /// An issuer's token lasts five minutes longer as a session of the etcd API.
    EtcdSessionExtendsToken,
    /// A subject keeps the rights that it had at its login.
    CacheKeepsRoles,
    /// A subject acts as the stored user of the same name.
    SubjectIsUser,
    /// The status takes a side with lower terms for deposed, although that side has its own majority.
    OlderSideIgnored,
    /// The clients of an HTTP proxy on the node's machine count as local.
    ProxyIsLocal,
    /// A password or token from another machine logs in without TLS.
    SecretInClearAccepted,
    /// By default, a node that is cut off serves a revoked user's weak reads for a day.
    WeakReadsForADay,
    /// A new user gets the stored responses of an earlier user of the same name.
    RecreatedUserKeepsKeys,
    /// A batch of audit records is stored again when its append is repeated.
    AuditBatchRepeated,
    /// A user may use another user's lease while that lease has no keys.
    ForeignLeaseUsable,
    /// A credential outlasts the revocation of the token that has created it.
    TokenOutlivesItsOrigin,
}

words!(Bug, "a planted bug", 31, {
    SharedReadUnchecked = "shared-read-unchecked",
    ElseBranchUnchecked = "else-branch-unchecked",
    RangeCheckedByStart = "range-checked-by-start",
    ScriptUnrestricted = "script-unrestricted",
    WatchOutlivesGrant = "watch-outlives-grant",
    StalePolicyForever = "stale-policy-forever",
    EmptyMetaIsOpen = "empty-meta-is-open",
    OpenBeforeFirstRecord = "open-before-first-record",
    AdminResetsRoot = "admin-resets-root",
    CertificateOfOtherApi = "certificate-of-other-api",
    RecreatedUserKeepsToken = "recreated-user-keeps-token",
    BackupHasUsers = "backup-has-users",
    AuditRowAfterChange = "audit-row-after-change",
    TrackingMissesOvertakenRead = "tracking-misses-overtaken-read",
    TrackingTrustsSilence = "tracking-trusts-silence",
    KeyOfOtherIssuer = "key-of-other-issuer",
    AudienceUnchecked = "audience-unchecked",
    AlgorithmFromToken = "algorithm-from-token",
    UnboundTokenAdmitted = "unbound-token-admitted",
    CacheIgnoresExpiry = "cache-ignores-expiry",
    EtcdSessionExtendsToken = "etcd-session-extends-token",
    CacheKeepsRoles = "cache-keeps-roles",
    SubjectIsUser = "subject-is-user",
    OlderSideIgnored = "older-side-ignored",
    ProxyIsLocal = "proxy-is-local",
    SecretInClearAccepted = "secret-in-clear-accepted",
    WeakReadsForADay = "weak-reads-for-a-day",
    RecreatedUserKeepsKeys = "recreated-user-keeps-keys",
    AuditBatchRepeated = "audit-batch-repeated",
    ForeignLeaseUsable = "foreign-lease-usable",
    TokenOutlivesItsOrigin = "token-outlives-its-origin",
});

static CHOSEN: OnceLock<Bug> = OnceLock::new();

/// Switches the bug with this name on, for the rest of the process.
///
/// # Errors
/// If the build has no bugs, the name is unknown, or another bug is already chosen.
pub fn choose(name: &str) -> Result<(), Problem> {
    if !cfg!(feature = "planted") {
        return Err(invalid("this build has no planted bugs", "build with the feature access/planted"));
    }
    let bug: Bug = name.parse()?;
    match *CHOSEN.get_or_init(|| bug) {
        chosen if chosen == bug => Ok(()),
        chosen => Err(invalid(format!("the bug {chosen} is already chosen"), "start another process")),
    }
}

/// Whether this bug is switched on.
#[inline]
pub fn is_chosen(bug: Bug) -> bool {
    cfg!(feature = "planted") && CHOSEN.get() == Some(&bug)
}

/// Whether this variant of [`Bug`](crate::planted::Bug) is switched on.
#[macro_export]
macro_rules! has_bug {
    ($bug:ident) => {
        $crate::planted::is_chosen($crate::planted::Bug::$bug)
    };
}
