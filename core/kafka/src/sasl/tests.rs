//! Logins, and changes of users.

use super::*;
use crate::{
    Code,
    messages::{AlterUserScramCredentialsRequest, CredentialDeletion, CredentialUpsertion},
};

fn users() -> Users {
    let mut users = Users::new([9; 32]);
    users.set_password("a,b", &Password::hash("secret", [1; 32])).unwrap();
    Users::decode(&users.encode()).unwrap()
}

/// Proof and signature were computed with Python's `hashlib`.
#[test]
fn scram_accepts_only_the_proof_of_this_exchange() {
    let users = users();
    let log_in = |first: &str, entropy: u8, proof: &str| {
        let login = Login::new("SCRAM-SHA-256").unwrap();
        let (_, login) =
            login.step(first.as_bytes(), &users, &[entropy]).expect("every name gets a challenge");
        let last = format!("c=biws,r=abc07,p={proof}");
        login.unwrap().step(last.as_bytes(), &users, &[]).map(|(reply, _)| reply)
    };
    let (first, proof) = ("n,,n=a=2Cb,r=abc", "s0OQIEhaclschOyJ4wNZgVEjVJ9LiOSjq0O5eUirH/A=");
    assert_eq!(log_in(first, 7, proof).unwrap(), "v=tnVHylZDOPy7eAgBaSwmca/oFAvGQ2sU19fKl630lnM=");
    assert_eq!(log_in(first, 8, proof), None, "a replay");
    assert_eq!(log_in(first, 7, &format!("AAAA{}", &proof[4..])), None);
    assert_eq!(log_in("y,,n=a=2Cb,r=abc", 7, proof), None, "another header");
    assert_eq!(log_in("n,,n=nobody,r=abc", 7, ""), None);
}

#[test]
fn plain_is_checked_against_the_verifiers() {
    let users = users();
    let accepts = |text: &str| {
        plain(text.as_bytes()).is_some_and(|(user, password)| users.accepts_password(user, password))
    };
    assert!(accepts("\0a,b\0secret") && accepts("a,b\0a,b\0secret"));
    for wrong in ["\0a,b\0Secret", "root\0a,b\0secret", "\0nobody\0", ""] {
        assert!(!accepts(wrong), "{wrong:?}");
    }
}

#[test]
fn the_changes_of_a_user_apply_together() {
    let mut users = users();
    let upsertion = |name: &str, iterations| CredentialUpsertion {
        name: name.to_owned(),
        mechanism: 1,
        iterations,
        salt: "salt".into(),
        salted_password: vec![0; 32].into(),
    };
    let deletions =
        ["a,b", "d"].map(|name| CredentialDeletion { name: name.to_owned(), mechanism: 2 }).into();
    let upsertions = vec![upsertion("a,b", 4_095), upsertion("c", 8_192)];
    let results = users.alter(&AlterUserScramCredentialsRequest { deletions, upsertions });
    let codes: Vec<_> = results.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [Code::UNACCEPTABLE_CREDENTIAL, Code::NONE, Code::RESOURCE_NOT_FOUND]);
    assert_eq!(users.credentials("a,b").count(), 2);
    assert_eq!(users.credentials("c").collect::<Vec<_>>(), [(Scram::Sha256, 8_192)]);
}

#[test]
fn a_record_keeps_passwords_and_their_serial_numbers() {
    let serial = |users: &Users| users.to_record("shop").users["a,b"].scram.as_ref().unwrap().serial;
    let mut users = users();
    let first = serial(&users);
    users.set_password("a", &Password::hash("other", [2; 32])).unwrap();
    assert_eq!(serial(&users), first);
    users.set_password("a,b", &Password::hash("new", [3; 32])).unwrap();
    assert_ne!(serial(&users), first);

    let mut record = users.to_record("shop");
    assert!(Users::of_record(&record).accepts_password("a,b", "new"));
    let stored = record.users.get_mut("a,b").unwrap();
    stored.scram.as_mut().unwrap().hash = Password::hash("newer", [4; 32]).to_secret();
    assert!(Users::of_record(&record).accepts_password("a,b", "newer"));
    record.users.get_mut("a,b").unwrap().is_disabled = true;
    assert!(!Users::of_record(&record).accepts_password("a,b", "newer"));
}

#[test]
fn the_salt_of_an_unknown_user_is_not_signed_with_the_secret_of_the_record() {
    let record = access::Record { secret: access::Secret(vec![9; 32]), ..Default::default() };
    assert_ne!(
        Users::of_record(&record).verifier("text", None).salt(),
        Scram::Sha256.sign(&[9; 32], b"text")
    );
}
