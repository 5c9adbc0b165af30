//! Manifests and names from a damaged or crafted repository.

use proptest::prelude::*;

use super::{memory::Memory, *};
use crate::{
    ErrorKind,
    manifest::Manifest,
    names::{PieceName, sha256},
    store::Folder,
};

const ID: &str = "20260131T120000.000Z-0a1b2c3d";
/// The manifest of format 1, which every later release reads.
const BODY: &str = r#"{"format":1,"id":"20260131T120000.000Z-0a1b2c3d","wall_ms":1769860800000,"summary":{},
"recipients":[],"parts":[{"piece":{"name":"20260131T120000.000Z-0a1b2c3d-0","bytes":9,"sha256":"","sections":1},
"segments":[{"at":3,"digest":"0123456789abcdef0123456789abcdef","pieces":[]}]}]}"#;

fn framed(body: &str) -> String {
    format!("{{\"sha256\":\"{}\",\"backup\":{body}}}\n", sha256(body.as_bytes()))
}

fn decode(bytes: &[u8]) -> Result<Manifest, String> {
    Manifest::decode(&ID.parse().expect("an ID"), bytes)
}

#[test]
fn crafted_manifests_are_refused() {
    assert_eq!(decode(framed(BODY).as_bytes()).expect("valid").pieces().count(), 1);
    let name = format!("{ID}-0");
    for (old, new) in [
        (name.as_str(), "../../outside"),
        (name.as_str(), "/outside"),
        ("3d-0", "3d-0/../../../outside"),
        ("\"format\":1", "\"format\":2"),
        ("\"bytes\":9", "\"bytes\":18446744073709551615"),
        ("\"id\":\"2026", "\"id\":\"2025"),
    ] {
        assert!(decode(framed(&BODY.replace(old, new)).as_bytes()).is_err(), "{new}");
    }
}

#[tokio::test]
async fn a_segment_outside_of_its_piece_is_damage() {
    let memory = Memory::default();
    let id = back_up(&memory.repository(), 1, &[1]).await.expect("stored").id;
    let key = (Folder::Backups, Manifest::object_name(&id));
    let mut manifest = Manifest::decode(&id, &memory.contents().objects[&key].0).expect("valid");
    manifest.parts[0].segments[0].at = usize::MAX;
    memory.contents().objects.insert(key, (manifest.encode().expect("small"), 0));
    let result = read(&memory.repository(), &id, &Identities::default()).await;
    assert_eq!(result.expect_err("damaged").kind, ErrorKind::Damaged);
}

#[test]
fn ids_show_their_time() {
    for (wall_ms, time) in [
        (0, "1970-01-01T00:00:00.000Z"),
        (951_868_799_999, "2000-02-29T23:59:59.999Z"),
        (1_769_860_800_000, "2026-01-31T12:00:00.000Z"),
        (u64::MAX, "9999-12-31T23:59:59.999Z"),
    ] {
        assert_eq!(BackupId::new(wall_ms).time(), time);
    }
}

proptest! {
    #[test]
    fn any_changed_byte_is_detected(at in 0..framed(BODY).len(), flip in 1..=255_u8) {
        let mut bytes = framed(BODY).into_bytes();
        bytes[at] ^= flip;
        prop_assert!(decode(&bytes).is_err());
    }

    #[test]
    fn accepted_manifests_name_only_plain_files(at in 0..BODY.len(), cut in 0..3_usize, text in "[-./0-9a\"é]{0,4}") {
        let body = format!("{}{text}{}", &BODY[..at], &BODY[(at + cut).min(BODY.len())..]);
        if let Ok(manifest) = decode(framed(&body).as_bytes()) {
            for piece in manifest.pieces() {
                let name = piece.name.as_str();
                prop_assert!(!name.contains('/') && !name.contains(".."), "{}", name);
            }
        }
    }

    #[test]
    fn a_piece_has_a_number_after_its_id(rest in "[-./0-9aé]{0,6}") {
        let is_number = rest.strip_prefix('-').is_some_and(|digits| digits.parse::<u32>().is_ok());
        prop_assert_eq!(PieceName::try_from([ID, rest.as_str()].concat()).is_ok(), is_number);
    }
}
