//! Messages about authentication, users and ACLs. CreateAcls and DeleteAcls both send an `AclsRequest`, and
//! DescribeAcls sends an `AclFilter`.

use bytes::Bytes;

use super::NamedResult;
use crate::{Code, codec::messages};

messages! {
    struct SaslHandshakeRequest {
        mechanism: String,
    }

    struct SaslHandshakeResponse {
        error_code: Code,
        mechanisms: Vec<String>,
    }

    struct SaslAuthenticateRequest {
        auth_bytes: Bytes,
    }

    struct SaslAuthenticateResponse {
        error_code: Code,
        error_message: Option<String>,
        auth_bytes: Bytes,
        session_lifetime_ms: i64 [1..],
    }

    struct DescribeUserScramCredentialsRequest {
        users: Vec<UserName>,
    }

    struct UserName {
        name: String,
    }

    struct DescribeUserScramCredentialsResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<String>,
        results: Vec<DescribedUser>,
    }

    struct DescribedUser {
        user: String,
        error_code: Code,
        error_message: Option<String>,
        credential_infos: Vec<CredentialInfo>,
    }

    struct CredentialInfo {
        mechanism: i8,
        iterations: i32,
    }

    struct AlterUserScramCredentialsRequest {
        deletions: Vec<CredentialDeletion>,
        upsertions: Vec<CredentialUpsertion>,
    }

    struct CredentialDeletion {
        name: String,
        mechanism: i8,
    }

    struct CredentialUpsertion {
        name: String,
        mechanism: i8,
        iterations: i32,
        salt: Bytes,
        salted_password: Bytes,
    }

    struct AlterUserScramCredentialsResponse {
        throttle_time_ms: i32,
        results: Vec<NamedResult>,
    }

    struct AclsRequest<A> {
        acls: Vec<A>,
    }

    struct Acl {
        resource_type: i8,
        resource_name: String,
        pattern_type: i8 [1..] = 3,
        principal: String,
        host: String,
        operation: i8,
        permission_type: i8,
    }

    /// A null field matches everything.
    struct AclFilter {
        resource_type: i8,
        resource_name: Option<String>,
        pattern_type: i8 [1..] = 3,
        principal: Option<String>,
        host: Option<String>,
        operation: i8,
        permission_type: i8,
    }

    struct AclResource {
        resource_type: i8,
        resource_name: String,
        pattern_type: i8 [1..] = 3,
        acls: Vec<AclDescription>,
    }

    struct AclDescription {
        principal: String,
        host: String,
        operation: i8,
        permission_type: i8,
    }

    struct DescribeAclsResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<String>,
        resources: Vec<AclResource>,
    }

    struct AclsResponse<R> {
        throttle_time_ms: i32,
        results: Vec<R>,
    }

    struct CreatedAcl {
        error_code: Code,
        error_message: Option<String>,
    }

    struct DeletedAcls {
        error_code: Code,
        error_message: Option<String>,
        matching_acls: Vec<DeletedAcl>,
    }

    struct DeletedAcl {
        error_code: Code,
        error_message: Option<String>,
        resource_type: i8,
        resource_name: String,
        pattern_type: i8 [1..] = 3,
        principal: String,
        host: String,
        operation: i8,
        permission_type: i8,
    }
}

impl From<Acl> for DeletedAcl {
    fn from(acl: Acl) -> DeletedAcl {
        let Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission_type } =
            acl;
        DeletedAcl {
            resource_type,
            resource_name,
            pattern_type,
            principal,
            host,
            operation,
            permission_type,
            ..DeletedAcl::default()
        }
    }
}
