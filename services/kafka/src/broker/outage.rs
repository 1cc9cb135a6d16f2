//! Tells an outage of a broker, which passes, from a refusal.

use std::time::{Duration, Instant};

use rdkafka::error::{KafkaResult, RDKafkaErrorCode as Code};

use super::REQUEST_TIMEOUT;

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Returns whether a broker is unreachable, or its work is moving to another one.
pub(super) fn is_outage(code: Code) -> bool {
    matches!(
        code,
        Code::AllBrokersDown
            | Code::BrokerNotAvailable
            | Code::BrokerTransportFailure
            | Code::CoordinatorLoadInProgress
            | Code::CoordinatorNotAvailable
            | Code::FencedLeaderEpoch
            | Code::KafkaStorageError
            | Code::LeaderNotAvailable
            | Code::NetworkException
            | Code::NotCoordinator
            | Code::NotLeaderForPartition
            | Code::OffsetNotAvailable
            | Code::OperationTimedOut
            | Code::ReplicaNotAvailable
            | Code::RequestTimedOut
            | Code::Resolve
            | Code::TimedOutQueue
            | Code::UnknownLeaderEpoch
    )
}

/// Repeats a blocking request that an outage ends before its timeout.
pub(super) fn outlast<T>(request: impl Fn() -> KafkaResult<T>) -> KafkaResult<T> {
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    loop {
        let result = request();
        let code = result.as_ref().err().and_then(|error| error.rdkafka_error_code());
        if !code.is_some_and(is_outage) || Instant::now() + RETRY_DELAY >= deadline {
            return result;
        }
        std::thread::sleep(RETRY_DELAY);
    }
}
