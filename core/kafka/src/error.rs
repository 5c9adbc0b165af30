//! Kafka's error codes, and the code for each failure. A write with an unknown outcome never gets a code that clients
//! take for a definite failure.

use stream::{Refusal, batch::BatchError};
use types::{ErrorCode, Problem};

use crate::codec::{DecodeError, Reader, Wire, Writer};

/// An error code of Kafka. The default is `NONE`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Code(pub(crate) i16);

macro_rules! codes {
    ($($name:ident = $number:literal,)*) => {
        #[allow(missing_docs, reason = "Kafka's protocol guide defines the codes")]
        impl Code {
            $(pub const $name: Code = Code($number);)*

            /// Kafka's name for a code that this server sends.
            pub fn name(self) -> Option<&'static str> {
                match self {
                    $(Code::$name => Some(stringify!($name)),)*
                    _ => None,
                }
            }
        }
    };
}

codes! {
    UNKNOWN_SERVER_ERROR = -1,
    NONE = 0,
    OFFSET_OUT_OF_RANGE = 1,
    CORRUPT_MESSAGE = 2,
    UNKNOWN_TOPIC_OR_PARTITION = 3,
    LEADER_NOT_AVAILABLE = 5,
    NOT_LEADER_OR_FOLLOWER = 6,
    REQUEST_TIMED_OUT = 7,
    MESSAGE_TOO_LARGE = 10,
    OFFSET_METADATA_TOO_LARGE = 12,
    COORDINATOR_LOAD_IN_PROGRESS = 14,
    COORDINATOR_NOT_AVAILABLE = 15,
    NOT_COORDINATOR = 16,
    INVALID_TOPIC_EXCEPTION = 17,
    NOT_ENOUGH_REPLICAS = 19,
    INVALID_REQUIRED_ACKS = 21,
    ILLEGAL_GENERATION = 22,
    INCONSISTENT_GROUP_PROTOCOL = 23,
    INVALID_GROUP_ID = 24,
    UNKNOWN_MEMBER_ID = 25,
    INVALID_SESSION_TIMEOUT = 26,
    REBALANCE_IN_PROGRESS = 27,
    INVALID_COMMIT_OFFSET_SIZE = 28,
    TOPIC_AUTHORIZATION_FAILED = 29,
    GROUP_AUTHORIZATION_FAILED = 30,
    CLUSTER_AUTHORIZATION_FAILED = 31,
    INVALID_TIMESTAMP = 32,
    UNSUPPORTED_SASL_MECHANISM = 33,
    ILLEGAL_SASL_STATE = 34,
    UNSUPPORTED_VERSION = 35,
    TOPIC_ALREADY_EXISTS = 36,
    INVALID_PARTITIONS = 37,
    INVALID_REPLICATION_FACTOR = 38,
    INVALID_REPLICA_ASSIGNMENT = 39,
    INVALID_CONFIG = 40,
    NOT_CONTROLLER = 41,
    INVALID_REQUEST = 42,
    UNSUPPORTED_FOR_MESSAGE_FORMAT = 43,
    POLICY_VIOLATION = 44,
    OUT_OF_ORDER_SEQUENCE_NUMBER = 45,
    INVALID_PRODUCER_EPOCH = 47,
    INVALID_TXN_STATE = 48,
    INVALID_PRODUCER_ID_MAPPING = 49,
    INVALID_TRANSACTION_TIMEOUT = 50,
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53,
    SECURITY_DISABLED = 54,
    OPERATION_NOT_ATTEMPTED = 55,
    KAFKA_STORAGE_ERROR = 56,
    SASL_AUTHENTICATION_FAILED = 58,
    UNKNOWN_PRODUCER_ID = 59,
    NON_EMPTY_GROUP = 68,
    GROUP_ID_NOT_FOUND = 69,
    FETCH_SESSION_ID_NOT_FOUND = 70,
    FENCED_LEADER_EPOCH = 74,
    UNKNOWN_LEADER_EPOCH = 75,
    UNSUPPORTED_COMPRESSION_TYPE = 76,
    MEMBER_ID_REQUIRED = 79,
    PREFERRED_LEADER_NOT_AVAILABLE = 80,
    GROUP_MAX_SIZE_REACHED = 81,
    FENCED_INSTANCE_ID = 82,
    ELIGIBLE_LEADERS_NOT_AVAILABLE = 83,
    ELECTION_NOT_NEEDED = 84,
    GROUP_SUBSCRIBED_TO_TOPIC = 86,
    INVALID_RECORD = 87,
    UNSTABLE_OFFSET_COMMIT = 88,
    PRODUCER_FENCED = 90,
    RESOURCE_NOT_FOUND = 91,
    DUPLICATE_RESOURCE = 92,
    UNACCEPTABLE_CREDENTIAL = 93,
    UNKNOWN_TOPIC_ID = 100,
    TRANSACTIONAL_ID_NOT_FOUND = 105,
    FENCED_MEMBER_EPOCH = 110,
    UNRELEASED_INSTANCE_ID = 111,
    UNSUPPORTED_ASSIGNOR = 112,
    STALE_MEMBER_EPOCH = 113,
    MISMATCHED_ENDPOINT_TYPE = 114,
    TRANSACTION_ABORTABLE = 120,
    INVALID_RECORD_STATE = 121,
    SHARE_SESSION_NOT_FOUND = 122,
    INVALID_SHARE_SESSION_EPOCH = 123,
    INVALID_REGULAR_EXPRESSION = 128,
    SHARE_SESSION_LIMIT_REACHED = 133,
}

impl Code {
    /// A failure with this code.
    pub fn because(self, message: impl Into<String>) -> Failure {
        Failure::Coded(self, message.into())
    }
}

impl Wire for Code {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        i16::read(reader).map(Code)
    }

    fn write(&self, writer: &mut Writer) {
        self.0.write(writer);
    }
}

/// The role in which a broker answers. Clients expect different codes from each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A partition's leader that appends.
    Appender,
    /// A partition's leader that reads.
    Reader,
    /// The coordinator of a group or a transaction.
    Coordinator,
    /// The controller, which changes topics and users.
    Controller,
}

/// The failure of a request, or of one of its parts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The state machine refused it. `OtherTerm` also stands for a node that does not lead.
    #[error("{0}")]
    Refused(#[from] Refusal),
    /// The node could not carry it out, or does not know the outcome.
    #[error("{}; {}", .0.message, .0.next_step)]
    Node(Box<Problem>),
    /// A producer's batch is not acceptable.
    #[error("{0}")]
    Batch(#[from] BatchError),
    /// The Kafka API refused it.
    #[error("{1}")]
    Coded(Code, String),
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Failure {
        Failure::Node(Box::new(problem))
    }
}

impl Failure {
    /// Whether the request may have been applied, or may still be.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Failure::Node(problem) if !problem.retry_safe())
    }

    /// Whether the gate has denied the request.
    pub fn is_denial(&self) -> bool {
        matches!(self, Failure::Node(problem) if is_denial(problem))
    }

    /// The same failure, with this code if it is a denial.
    pub fn denied_with(self, code: Code) -> Failure {
        if self.is_denial() { code.because(self.to_string()) } else { self }
    }

    /// The code that clients expect from a broker in this role.
    pub fn code(&self, role: Role) -> Code {
        match self {
            Failure::Refused(refusal) => refusal_code(refusal, role),
            Failure::Node(problem) => problem_code(problem, role),
            Failure::Batch(error) => Code(error.kafka_code()),
            Failure::Coded(code, _) => *code,
        }
    }
}

impl Role {
    /// The error code and error message for a result.
    pub fn report<T>(self, result: &Result<T, Failure>) -> (Code, Option<String>) {
        match result {
            Ok(_) => (Code::NONE, None),
            Err(failure) => (failure.code(self), Some(failure.to_string())),
        }
    }

    /// The code after which clients look for the broker that has this role, and retry.
    fn moved(self) -> Code {
        match self {
            Role::Appender | Role::Reader => Code::NOT_LEADER_OR_FOLLOWER,
            Role::Coordinator => Code::NOT_COORDINATOR,
            Role::Controller => Code::NOT_CONTROLLER,
        }
    }
}

fn refusal_code(refusal: &Refusal, role: Role) -> Code {
    let appends = role == Role::Appender;
    match refusal {
        Refusal::OtherTerm | Refusal::StaleConnection | Refusal::OtherVersion(_) => role.moved(),
        Refusal::NoStream(_) | Refusal::NoPartition { .. } => Code::UNKNOWN_TOPIC_OR_PARTITION,
        Refusal::OtherShard | Refusal::ShardStopped(_) => role.moved(),
        Refusal::Spread { .. } if appends => Code::INVALID_RECORD,
        Refusal::Spread { .. } => Code::POLICY_VIOLATION,
        Refusal::Exists(_) => Code::TOPIC_ALREADY_EXISTS,
        Refusal::Invalid(_) if appends => Code::INVALID_RECORD,
        Refusal::Invalid(_)
        | Refusal::InvalidDelay(_)
        | Refusal::Taken
        | Refusal::UntrackedJob { .. }
        | Refusal::Replaced(_)
        | Refusal::Fenced
        | Refusal::JobFenced
        | Refusal::Backwards { .. } => Code::INVALID_REQUEST,
        Refusal::Limit { .. }
        | Refusal::NeedsTransaction
        | Refusal::QueueFull { .. }
        | Refusal::KeysNeedOnePartition(_)
        | Refusal::Undeclared { .. }
        | Refusal::Declared { .. } => Code::POLICY_VIOLATION,
        Refusal::TooLarge { .. } => Code::MESSAGE_TOO_LARGE,
        Refusal::OutOfRange { .. } => Code::OFFSET_OUT_OF_RANGE,
        Refusal::OutOfOrder { .. } => Code::OUT_OF_ORDER_SEQUENCE_NUMBER,
        Refusal::UnknownProducer if appends => Code::UNKNOWN_PRODUCER_ID,
        Refusal::UnknownProducer => Code::INVALID_PRODUCER_ID_MAPPING,
        Refusal::ProducerFenced | Refusal::TimedOut => Code::INVALID_PRODUCER_EPOCH,
        Refusal::TransactionState => Code::INVALID_TXN_STATE,
        Refusal::NoGroup(_) => Code::GROUP_ID_NOT_FOUND,
        Refusal::OtherKind { .. } => Code::INCONSISTENT_GROUP_PROTOCOL,
        Refusal::GroupBusy => Code::NON_EMPTY_GROUP,
        Refusal::Damaged(_) | Refusal::Unindexed => Code::KAFKA_STORAGE_ERROR,
        Refusal::Restoring(_) if appends => Code::LEADER_NOT_AVAILABLE,
        Refusal::Restoring(_) => Code::UNKNOWN_TOPIC_OR_PARTITION,
        Refusal::NoRestore | Refusal::Inconsistent(_) | Refusal::Recreated(_) | Refusal::InGap { .. } => {
            Code::INVALID_REQUEST
        }
    }
}

fn is_denial(problem: &Problem) -> bool {
    matches!(problem.code, ErrorCode::PermissionDenied | ErrorCode::Unauthenticated)
}

fn problem_code(problem: &Problem, role: Role) -> Code {
    match (role, problem.code) {
        (Role::Appender | Role::Controller, _) if !problem.retry_safe() => Code::REQUEST_TIMED_OUT,
        (Role::Coordinator, _) if !problem.retry_safe() => Code::COORDINATOR_NOT_AVAILABLE,
        (Role::Coordinator, _) if is_denial(problem) => Code::GROUP_AUTHORIZATION_FAILED,
        _ if is_denial(problem) => Code::TOPIC_AUTHORIZATION_FAILED,
        (_, ErrorCode::InvalidArgument) => Code::INVALID_REQUEST,
        (_, ErrorCode::QuotaExceeded | ErrorCode::UnsupportedVersion | ErrorCode::Protected) => {
            Code::POLICY_VIOLATION
        }
        (Role::Coordinator, ErrorCode::Overloaded) => Code::COORDINATOR_LOAD_IN_PROGRESS,
        (Role::Coordinator, ErrorCode::NoSpace) => Code::COORDINATOR_NOT_AVAILABLE,
        (Role::Coordinator, _) => role.moved(),
        (_, ErrorCode::NoSpace | ErrorCode::Corrupt) => Code::KAFKA_STORAGE_ERROR,
        (Role::Appender, ErrorCode::Overloaded) => Code::NOT_ENOUGH_REPLICAS,
        _ => role.moved(),
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::ResponseError;

    use super::*;

    #[test]
    fn codes_have_the_numbers_of_kafka() {
        for number in -1..200 {
            if let (Some(ours), Some(theirs)) = (Code(number).name(), ResponseError::try_from_code(number)) {
                assert_eq!(ours.replace('_', ""), format!("{theirs:?}").to_uppercase());
            }
        }
    }

    #[test]
    fn an_unknown_outcome_is_never_a_definite_failure() {
        for code in ErrorCode::ALL {
            let failure = Failure::from(Problem::unknown(*code, "", ""));
            assert_eq!(failure.code(Role::Appender), Code::REQUEST_TIMED_OUT);
            assert_eq!(failure.code(Role::Controller), Code::REQUEST_TIMED_OUT);
            assert_eq!(failure.code(Role::Coordinator), Code::COORDINATOR_NOT_AVAILABLE);
        }
    }
}
