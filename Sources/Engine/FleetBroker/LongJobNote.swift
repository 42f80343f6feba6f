import AMQPClient
import FleetModel

/// Says that a long job runs, or how it has ended. Such a job has no message any more, so a restore of the database can lose it without a
/// trace. The broker keeps these notes, and `gaia job lost` compares them with the ledger.
///
/// A note has no payload, because `gaia forget` could not erase it there.
package struct LongJobNote: Sendable {
    package let job: JobIdentity
    package let type: String
    package let state: JobState
    package let worker: String
    /// By the worker's clock, in milliseconds since 1970.
    package let time: Int64

    /// How many notes the broker keeps, and for how long.
    package static let keptMax = 100_000
    package static let lifetime: Duration = .seconds(14 * 86_400)

    private static let (stateHeader, timeHeader) = ("x-gaia-state", "x-gaia-noted-at")

    package init(_ job: JobIdentity, type: String, state: JobState, worker: String) {
        (self.job, self.type, self.state, self.worker, time) = (job, type, state, worker, WallClock.milliseconds)
    }

    /// Nil if the message is no note.
    package init?(_ delivery: AMQPDelivery) {
        let named = DeadLetter(delivery)
        guard let job = named.identity, let worker = named.worker,
            let state = delivery.text(ofHeader: Self.stateHeader).flatMap(JobState.init(rawValue:)),
            case .int(let time)? = delivery.properties.headers[Self.timeHeader], 0..<1 << 44 ~= time
        else { return nil }
        (self.job, type, self.state, self.worker, self.time) = (job, named.type, state, worker, time)
    }

    package var message: AMQPMessage {
        let headers: [String: AMQPValue] = [
            Self.stateHeader: .string(state.rawValue), Self.timeHeader: .int(time), JobHeader.worker: .string(worker),
        ]
        return AMQPMessage(
            exchange: "", routingKey: FleetBroker.longJobsQueue,
            properties: AMQPProperties(persistent: true, messageID: job.key, type: type, headers: headers), body: [])
    }
}
