import AMQPClient

/// The broker has not confirmed what a duty published. The next round publishes it again.
struct Unconfirmed: Error, CustomStringConvertible {
    let what: String
    let outcome: AMQPPublishOutcome
    var description: String { "\(what) were not confirmed and will be published again: \(outcome)" }
}
