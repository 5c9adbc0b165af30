//! OpenAPI description of the cluster's version.

use serde_json::{Value, json};

use super::{
    parameters::DEADLINE,
    responses::answer,
    schemas::{boolean, list, nullable, number, object, reference},
    with,
};

pub(super) fn paths() -> [(&'static str, Value); 3] {
    let change = |id: &str, summary: &str| {
        json!({
            "operationId": id,
            "summary": summary,
            "parameters": [DEADLINE.get()],
            "responses": with(
                json!({"200": answer("The change was made.", "UpgradeChanged")}),
                &["400", "405", "409", "422", "429", "500", "503", "504", "507"],
            ),
        })
    };
    let show = json!({"get": {
        "operationId": "getUpgrade",
        "summary": "Show this node's view of the upgrade state: the cluster version, the software release \
            of each member, and any pending upgrade",
        "responses": with(json!({"200": answer("This node's view of the current \
            state.", "Upgrade")}), &["405", "429", "503"]),
    }});
    let finalize = json!({"post": change(
        "finalizeUpgrade",
        "Finalize an upgrade: raise the cluster version to the newest version that this node supports. \
         Afterwards, nodes that run an earlier release cannot start",
    )});
    let hold = json!({
        "put": change("holdUpgrade", "Suspend automatic finalization of the pending upgrade"),
        "delete": change("releaseUpgrade", "Resume automatic finalization of the pending upgrade"),
    });
    [("/v1/upgrade", show), ("/v1/upgrade/finalize", finalize), ("/v1/upgrade/hold", hold)]
}

pub(super) fn schemas() -> [(&'static str, Value); 3] {
    let upgrade = [
        ("cluster_version", number()),
        ("newest_version", number()),
        ("held", boolean()),
        ("finalizes_in_s", nullable("integer")),
        ("members", list(reference("MemberRelease"))),
    ];
    let member = object(&[
        ("node", number()),
        ("newest_version", nullable("integer")),
        ("release", nullable("string")),
        ("silent_ms", nullable("integer")),
    ]);
    let changed = object(&[&upgrade[..], &[("receipt", reference("Receipt"))]].concat());
    [("Upgrade", object(&upgrade)), ("MemberRelease", member), ("UpgradeChanged", changed)]
}
