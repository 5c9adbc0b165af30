// Tests an etcd API with the JavaScript client `etcd3` (npm): keys, transactions, watches, leases, locks, elections, users.
//
//     [ETCD_USER=... ETCD_PASSWORD=...] node with_javascript.js HOST:PORT
//
// Prints each check, and exits with 1 at the first failure.
import { Etcd3 } from "etcd3";

const hosts = process.argv[2].replace(/^http:\/\//, "");
const { ETCD_USER: username, ETCD_PASSWORD: password } = process.env;
const login = username && { username, password };
const client = new Etcd3({ hosts: `http://${hosts}`, auth: login });

function check(what, held) {
  console.log(`${held ? "ok  " : "FAIL"}  ${what}`);
  if (!held) process.exit(1);
}

function within(promise, what) {
  let timer;
  const late = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error(`${what}: not within 20 s`)), 20_000);
  });
  return Promise.race([promise, late]).finally(() => clearTimeout(timer));
}

async function refused(promise) {
  try {
    await promise;
    return null;
  } catch (error) {
    return error;
  }
}

async function keys() {
  await client.put("js/a").value("1");
  check("put and get", (await client.get("js/a").string()) === "1");
  const before = await client.put("js/a").value("2").getPrevious();
  check("put with the previous value", before.value.toString() === "1");
  check("get of nothing", (await client.get("js/none").string()) === null);
  for (let i = 0; i < 5; i += 1) await client.put(`js/many/${i}`).value(9 - i);
  const sorted = await client.getAll().prefix("js/many/").sort("Value", "Ascend").keys();
  check("a prefix, sorted by value", sorted.join() === "js/many/4,js/many/3,js/many/2,js/many/1,js/many/0");
  check("count", (await client.getAll().prefix("js/many/").count()) === 5);
  check("limit", Object.keys(await client.getAll().prefix("js/many/").limit(2).strings()).length === 2);
  await client.put("js/a").touch();
  const touched = await client.get("js/a").exec();
  check("touch keeps the value", touched.kvs[0].value.toString() === "2" && touched.kvs[0].version === "3");
  const deleted = await client.delete().prefix("js/many/").exec();
  check("delete of a prefix", deleted.deleted === "5");
}

async function transactions() {
  const done = await client.if("js/txn", "Create", "==", 0)
    .then(client.put("js/txn").value("created")).else(client.get("js/txn")).commit();
  check("a transaction that compares", done.succeeded);
  const not = await client.if("js/txn", "Value", "==", "other").and("js/txn", "Version", ">", 0)
    .then(client.delete().key("js/txn")).else(client.get("js/txn")).commit();
  check("a transaction that does not", !not.succeeded
    && not.responses[0].response_range.kvs[0].value.toString() === "created");
  const stm = client.stm();
  await stm.transact(async (tx) => {
    const value = Number(await tx.get("js/counter").string()) || 0;
    await tx.put("js/counter").value(value + 1);
  });
  check("software transactional memory", (await client.get("js/counter").number()) === 1);
}

async function watches() {
  const watcher = await client.watch().prefix("js/watched/").withPreviousKV().create();
  const seen = [];
  const all = new Promise((resolve) => {
    watcher.on("put", (kv, before) => seen.push(`put ${kv.value} ${before ? before.value : "-"}`));
    watcher.on("delete", (kv, before) => { seen.push(`delete ${before.value}`); resolve(); });
  });
  await client.put("js/watched/1").value("1");
  await client.put("js/watched/1").value("2");
  await client.delete().key("js/watched/1");
  await within(all, "events");
  check("a watch", seen.join() === "put 1 -,put 2 1,delete 2");
  await watcher.cancel();
  const revision = (await client.put("js/past").value("1").exec()).header.revision;
  await client.put("js/past").value("2");
  const past = await client.watch().key("js/past").startRevision(revision).create();
  const values = await within(new Promise((resolve) => {
    const found = [];
    past.on("put", (kv) => { found.push(kv.value.toString()); if (found.length === 2) resolve(found); });
  }), "events of the past");
  check("a watch from a revision", values.join() === "1,2");
  await past.cancel();
}

async function leases() {
  const lease = client.lease(30);
  await lease.put("js/leased").value("1");
  const id = await lease.grant();
  check("a key is bound to a lease", (await client.get("js/leased").exec()).kvs[0].lease === id);
  check("keep-alive", Number((await lease.keepaliveOnce()).TTL) === 30);
  await lease.revoke();
  check("revoked, and its key is gone", (await client.get("js/leased").string()) === null);
  check("an unknown lease is refused", /lease not found/.test(
    String(await refused(client.put("js/leased").value("1").lease("12345").exec()))));
}

async function locks() {
  const lock = client.lock("js/lock");
  await lock.acquire();
  check("a lock is acquired", true);
  check("and by nobody else", (await refused(client.lock("js/lock").acquire())) !== null);
  await lock.release();
  await client.lock("js/lock").do(async () => check("and again when released", true));
}

async function elections() {
  const election = client.election("js/election", 5);
  const campaign = election.campaign("first");
  await within(campaign.wait(), "to be elected");
  check("elected", (await election.leader()) === "first");
  const observer = await election.observe();
  await campaign.proclaim("first again");
  await within(new Promise((resolve) => {
    const look = () => { if (observer.leader() === "first again") resolve(); };
    observer.on("change", look);
    look();
  }), "to be observed");
  check("proclaimed and observed", true);
  await observer.cancel();
  await campaign.resign();
  check("resigned", (await election.leader()) === undefined);
}

async function users() {
  const role = client.role("js-reader");
  await role.create();
  await role.grant({ permission: "Read", range: client.range({ prefix: "js/open/" }) });
  const granted = await role.permissions();
  check("a role with a permission", granted.length === 1 && granted[0].permission === "Read");
  const user = client.user("js-ann");
  await user.create("secret");
  await user.addRole(role);
  check("a user with a role", (await user.roles())[0].name === "js-reader");
  check("twice is refused", /already exists/.test(String(await refused(client.user("js-ann").create("x")))));
  const root = client.user("root");
  await root.create("root");
  // etcd 3.4 creates the role with the user. Later versions require that the client creates it.
  await refused(client.role("root").create());
  await root.addRole("root");
  await client.auth.authEnable();
  const ann = new Etcd3({ hosts: `http://${hosts}`, auth: { username: "js-ann", password: "secret" } });
  check("may read what is open", (await ann.get("js/open/1").string()) === null);
  check("and nothing else", /permission denied/.test(String(await refused(ann.get("js/a").string()))));
  check("nor write", /permission denied/.test(String(await refused(ann.put("js/open/1").value("1").exec()))));
  const nobody = new Etcd3({ hosts: `http://${hosts}` });
  check("without a name nothing", (await refused(nobody.get("js/open/1").string())) !== null);
  nobody.close();
  // If the cluster enforces its own users, only its administrator may open the keyspace to everybody.
  const chief = new Etcd3({ hosts: `http://${hosts}`, auth: login ?? { username: "root", password: "root" } });
  await chief.auth.authDisable();
  for (const name of ["root", "js-ann"]) await client.user(name).delete();
  for (const name of ["root", "js-reader"]) await refused(client.role(name).delete());
  ann.close();
  chief.close();
  check("users are gone", (await client.getUsers()).length === 0);
}

for (const part of [keys, transactions, watches, leases, locks, elections, users]) {
  await within(part(), part.name);
}
client.close();
