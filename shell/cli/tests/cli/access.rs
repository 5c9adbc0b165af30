//! Users, roles and the audit log, from an open cluster to enforced access control.

use serde_json::Value;

use crate::cluster::Cluster;

const ADMIN: &str = "--token-file admin.token";
const ANN: &str = "--user ann --password-file ann.crlf";

#[tokio::test]
async fn a_newcomer_secures_a_cluster() {
    let (cluster, _) = Cluster::single(1);
    enable(&cluster).await;
    a_prefix_is_enough_for_its_keys(&cluster).await;
    a_denial_names_a_command_that_works(&cluster).await;
    jobs_need_only_their_action(&cluster).await;
    protections_hold_for_root(&cluster).await;
    a_restore_shows_strangers_nothing(&cluster).await;
    a_lease_keeps_its_owner_until_the_deletion_ends_the_grants(&cluster).await;
    cluster.run(0, &format!("user remove ann {ADMIN}")).await;
    assert_eq!(cluster.json(1, &format!("get shop/1 {ANN}")).await["error"]["code"], "UNAUTHENTICATED");

    let log = cluster.run(0, &format!("audit --json {ADMIN}")).await;
    let records: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let is_removal =
        |record: &Value| record["user"] == "admin" && record.to_string().contains("remove the user");
    assert!(records.iter().any(is_removal));
    assert!(["secret-value", "correct horse"].iter().all(|secret| !log.contains(secret)));

    let recovered = cluster.binary("access recover --data-dir node-0").output().await.unwrap();
    cluster.write("root.token", &String::from_utf8(recovered.stdout).unwrap());
    assert_eq!(cluster.json(0, "whoami --token-file root.token").await["root"], true);
}

/// Writes the standard output of `token create` to the file `USER.token`.
async fn create_token(cluster: &Cluster, user: &str, login: &[&str]) {
    let mut command = cluster.binary(&format!("token create --user {user} --timeout-ms 30000"));
    let output = command.args(login).env("QUORATE_ENDPOINTS", &cluster.endpoints[0]).output().await.unwrap();
    let token = String::from_utf8(output.stdout).unwrap();
    assert_eq!(token.split_whitespace().count(), 1, "{}", String::from_utf8_lossy(&output.stderr));
    cluster.write(&format!("{user}.token"), &token);
}

async fn enable(cluster: &Cluster) {
    cluster.write("admin.pw", "battery staple\n");
    cluster.run(0, "user add admin --role root --password-file admin.pw").await;
    create_token(cluster, "admin", &[]).await;
    cluster.run(0, "access status").await;
    let plan = cluster.run(0, &format!("access enable --dry-run {ADMIN}")).await;
    assert!(plan.contains("locks out no recent client"), "{plan}");
    cluster.run(0, "put bank/1 secret-value").await;
    assert!(cluster.run(4, &format!("access enable {ADMIN}")).await.contains("127.0.0.1"));
    cluster.run(0, &format!("access enable --reject-unknown {ADMIN}")).await;
    assert!(cluster.run(1, "get bank/1").await.contains("--token-file"));
    assert!(cluster.run(5, "status").await.contains("error: UNAUTHENTICATED"));
}

async fn a_prefix_is_enough_for_its_keys(cluster: &Cluster) {
    cluster.write("ann.pw", "correct horse");
    cluster.write("ann.crlf", "\u{feff}correct horse\r\n");
    cluster.run(2, &format!("role grant shop read,write --prefix shop/ {ADMIN}")).await;
    cluster.run(0, &format!("role grant shop read,write --keyspace default --prefix shop/ {ADMIN}")).await;
    let mistyped = cluster.run(1, &format!("role grant other read --keyspace defualt {ADMIN}")).await;
    assert!(mistyped.contains("\"defualt\" does not exist"), "{mistyped}");
    cluster.run(0, &format!("role grant other read --keyspace later --before-creation {ADMIN}")).await;
    cluster.run(0, &format!("user add ann --role shop --password-file ann.pw {ADMIN}")).await;
    for line in ["put shop/1 a", "get shop/1", "list shop/", "export out --prefix shop/", "stream list"] {
        cluster.run(0, &format!("{line} {ANN}")).await;
    }
    cluster.run(0, &format!("lock shop/lock {ANN} --timeout-ms 30000 -- true")).await;
    create_token(cluster, "ann", &["--password-file", "ann.pw"]).await;
    assert_eq!(cluster.json(0, "whoami --token-file ann.token").await["user"], "ann");
}

async fn a_denial_names_a_command_that_works(cluster: &Cluster) {
    let check = format!("access check --user ann read --keyspace default --key bank/1 {ADMIN}");
    assert!(cluster.run(1, &check).await.starts_with("no: "));
    let denial = cluster.json(1, &format!("get bank/1 {ANN}")).await;
    let (_, grant) = denial["error"]["next_step"].as_str().unwrap().split_once(": quorate ").unwrap();
    cluster.run(0, &format!("{grant} {ADMIN}")).await;
    assert!(cluster.run(0, &check).await.contains("role user:ann: read --keyspace default --key bank/1"));
    assert_eq!(cluster.run(0, &format!("get bank/1 {ANN}")).await, "secret-value");
    cluster.run(0, &format!("{} {ADMIN}", grant.replace("role grant", "role revoke"))).await;
    cluster.run(1, &format!("get bank/1 {ANN}")).await;
}

async fn jobs_need_only_their_action(cluster: &Cluster) {
    cluster.run(0, &format!("stream create orders {ADMIN}")).await;
    for action in ["monitor", "backup"] {
        cluster.run(0, &format!("role grant {action} {action} {ADMIN}")).await;
        cluster.run(0, &format!("user add {action} --role {action} {ADMIN}")).await;
        create_token(cluster, action, &["--token-file", "admin.token"]).await;
        cluster.run(1, &format!("get bank/1 --token-file {action}.token")).await;
    }
    cluster.run(0, "status --token-file monitor.token").await;
    let backup = cluster.json(0, "backup all.qbk --token-file backup.token").await;
    assert!(backup["streams"] == 1 && backup["is_reported"] == true, "{backup}");
    cluster.run(0, &format!("role grant monitor read --keyspace default {ADMIN}")).await;
    let limited = "backup limited.qbk --token-file monitor.token";
    assert!(cluster.run(1, limited).await.contains("is incomplete: it lacks the users"));
    assert!(cluster.run(0, "backup --check limited.qbk").await.contains("is a backup with gaps"));
    let whole = std::fs::read(cluster.path("all.qbk")).unwrap();
    assert!(
        cluster.run(1, "backup all.qbk --token-file monitor.token").await.contains("all.qbk is unchanged")
    );
    assert_eq!(std::fs::read(cluster.path("all.qbk")).unwrap(), whole);
    for option in ["--keyspace default", "--partial"] {
        cluster.run(0, &format!("{limited} {option}")).await;
    }
    for grant in ["operate", "admin --keyspace copy --before-creation"] {
        cluster.run(0, &format!("role grant backup {grant} {ADMIN}")).await;
    }
    let restore = "restore all.qbk --keyspace default --replace --token-file backup.token";
    assert_eq!(cluster.json(1, restore).await["error"]["code"], "PERMISSION_DENIED");
    cluster.run(0, &format!("{restore} --as copy")).await;
    let whole = cluster.run(1, "restore all.qbk --replace --token-file backup.token").await;
    assert!(whole.contains("nothing was changed: only `root` restores"));
}

async fn protections_hold_for_root(cluster: &Cluster) {
    let delete = format!("stream delete orders --yes {ADMIN}");
    cluster.run(0, &format!("stream protect orders {ADMIN}")).await;
    assert_eq!(
        cluster.json(0, &format!("access status {ADMIN}")).await["protections"][0]["stream"],
        "orders"
    );
    assert_eq!(cluster.json(1, &delete).await["error"]["code"], "PROTECTED");
    cluster.run(0, &format!("stream unprotect orders {ADMIN}")).await;
    cluster.run(0, &delete).await;
}

async fn a_restore_shows_strangers_nothing(cluster: &Cluster) {
    let restore = format!("restore {}", cluster.path("all.qbk").display());
    let (open, _) = Cluster::single_with(2, |config| config.allow_anonymous = true);
    for options in ["", " --keep-users", " --keyspace default", " --keyspace default --as copy"] {
        assert!(open.run(1, &format!("{restore}{options}")).await.contains("`allow_anonymous`"));
    }
    open.run(3, "get bank/1").await;
    let (local, _) = Cluster::single(3);
    local.run(0, &restore).await;
    assert_eq!(local.json(1, "get bank/1").await["error"]["code"], "UNAUTHENTICATED");
}

async fn a_lease_keeps_its_owner_until_the_deletion_ends_the_grants(cluster: &Cluster) {
    let admin = async |line: &str| cluster.run(0, &format!("{line} {ADMIN}")).await;
    admin("keyspace create team").await;
    admin("role grant shop read,write --keyspace team --prefix shop/").await;
    admin("user add bob --role shop").await;
    create_token(cluster, "bob", &["--token-file", "admin.token"]).await;
    let lease = cluster.json(0, &format!("lease grant --ttl-ms 600000 --keyspace team {ANN}")).await;
    let renew = format!("lease keep-alive {} --keyspace team", lease["id"].as_str().unwrap());
    admin("backup team.qbk --keyspace team").await;
    let restore = "restore team.qbk --keyspace team --replace";
    for line in [restore, "keyspace reshard team --shards 2", &format!("{restore} --shards 3")] {
        admin(line).await;
        cluster.run(0, &format!("{renew} {ANN}")).await;
        let denial = cluster.run(1, &format!("{renew} --token-file bob.token")).await;
        assert!(denial.contains("belongs to another user"), "after {line}: {denial}");
    }
    assert!(admin("keyspace delete team --yes").await.contains("grants and users"));
    assert!(admin(restore).await.contains("without its grants"));
    cluster.run(1, &format!("get shop/1 --keyspace team {ANN}")).await;
}
