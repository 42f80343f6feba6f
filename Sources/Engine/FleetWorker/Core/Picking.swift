import AMQPClient
import FleetModel
import FleetStore

/// One round trip to the backlog of a subsystem: settle what is done, then pick the next jobs.
package struct BacklogRequest: Sendable {
    package let subsystem: String
    /// Deliveries whose results are published, if they have any.
    package let acknowledged: [BacklogDelivery]
    /// Deliveries that the worker gives back. If such a job has ended, the leader publishes its result.
    package let returned: [BacklogDelivery]
    package let pick: Pick?
    /// Whether a pick with the same id got no answer.
    package let isRepeat: Bool
}

/// When a worker asks the backlogs of its subsystems for jobs, and the deliveries that it has to settle there.
struct Picking: Sendable {
    typealias Instant = ContinuousClock.Instant

    struct Lane: Sendable {
        let subsystem: String
        /// Whether all messages of the subsystem are stored in the backlog.
        var isUsed = false
        /// When a pick can find something. Nil until the worker hears of a change.
        var dueAt: Instant?
        /// The end of the pause after a pick that found nothing.
        var quietUntil: Instant?
        /// Until when jobs that this worker has parked come back.
        var parkedUntil: Instant?
        var acknowledged: [BacklogDelivery] = []
        var returned: [BacklogDelivery] = []
        var isAsking = false
        /// When the oldest request without an answer was first sent.
        var since: Instant?
        var failures = 0
        var retryAt: Instant?
        var unanswered: Pick?

        var hasDeliveries: Bool { !acknowledged.isEmpty || !returned.isEmpty }

        func isDue(at now: Instant) -> Bool { dueAt.map { $0 <= now } ?? false }

        mutating func wake(at time: Instant) { dueAt = min(dueAt ?? time, time) }
    }

    /// Each notification wakes all idle workers, and most of them find nothing. This pause bounds their load on the ledger.
    static let quietTime: Duration = .milliseconds(10)
    /// A worker that has parked a job asks this much later than the others, so that a worker of another release gets the job.
    static let parkingLag: Duration = .milliseconds(200)
    /// The longest pause of a parked job.
    static let parkingPauseMax: Duration = .seconds(10)

    var lanes: [Lane]
    private let positions: [String: Int]
    var lastRequest: UInt64 = 0

    init(subsystems: [String]) {
        lanes = subsystems.map { Lane(subsystem: $0) }
        positions = Dictionary(uniqueKeysWithValues: zip(subsystems, 0...))
    }

    /// Changes to other subsystems are ignored.
    subscript(subsystem: String) -> Lane? {
        get { positions[subsystem].map { lanes[$0] } }
        set { if let newValue, let position = positions[subsystem] { lanes[position] = newValue } }
    }

    func isUsed(_ subsystem: String) -> Bool { positions[subsystem].map { lanes[$0].isUsed } ?? false }

    mutating func settle(_ delivery: BacklogDelivery, isPublished: Bool) {
        guard let position = positions[delivery.identity.subsystem] else { return }
        if isPublished {
            lanes[position].acknowledged.append(delivery)
        } else {
            lanes[position].returned.append(delivery)
        }
    }

    var isIdle: Bool { lanes.allSatisfy { !$0.isAsking && !$0.hasDeliveries } }

    /// The first time after `now` at which a request can start.
    func wake(after now: Instant) -> Instant? {
        var first: Instant?
        for lane in lanes where !lane.isAsking {
            guard let time = lane.retryAt ?? lane.dueAt.map({ max($0, lane.quietUntil ?? $0) }), time > now else {
                continue
            }
            first = min(first ?? time, time)
        }
        return first
    }
}

/// A picked job is a delivery like a message. It is claimed, run and completed in the same way; only its settlement differs.
///
/// Crash table: if the worker dies at any step, the leader's sweep does for its picked jobs what the broker does for its messages.
extension WorkerCore {
    /// Whether a delivery is a message that goes into the backlog instead of a slot. A job with a delay or an expiry does so in any
    /// mode: the leader must see its times, and the claims of other jobs need not know about them.
    func isForBacklog(_ arrival: Arrival) -> Bool {
        guard arrival.tag.message != nil else { return false }
        return arrival.job.needsBacklog || arrival.delay != nil || arrival.job.expiry != nil
            || arrival.isForOtherWorker || picking.isUsed(arrival.identity.subsystem)
    }

    mutating func follow(_ states: [String: BacklogState]) {
        for (subsystem, state) in states.sorted(by: { $0.key < $1.key }) {
            if let wait = state.wait { expectJobs(of: subsystem, in: wait) }
            guard state.isUsed != picking.isUsed(subsystem), picking[subsystem] != nil else { continue }
            picking[subsystem]?.isUsed = state.isUsed
            consume(subsystem)
            if state.isUsed { arrive(intake.removeMessages(where: { $0.identity.subsystem == subsystem })) }
        }
    }

    mutating func expectJobs(of subsystem: String, in wait: Duration = .zero) {
        let hasParked = picking[subsystem]?.parkedUntil.map { now < $0 } ?? false
        let time = now + wait + (hasParked && wait > .zero ? Picking.parkingLag : .zero)
        picking[subsystem]?.wake(at: time)
    }

    /// Starts a request for each subsystem that has something to settle or to pick. There is one at a time for each.
    mutating func askBacklogs() {
        for index in picking.lanes.indices {
            guard picking.lanes[index].hasDeliveries || picking.lanes[index].isDue(at: now) else { continue }
            var lane = picking.lanes[index]
            // A job whose claim is unconfirmed must be released first, or its row would stay taken.
            guard !lane.isAsking, lane.retryAt.map({ $0 <= now }) ?? true, claiming.unconfirmed.isEmpty else {
                continue
            }
            // The end of a job can let the next one of its group start, or make room in a limit.
            if lane.hasDeliveries { (lane.dueAt, lane.quietUntil) = (now, nil) }
            let pick = nextPick(&lane)
            if pick != nil || lane.hasDeliveries {
                let request = BacklogRequest(
                    subsystem: lane.subsystem, acknowledged: lane.acknowledged, returned: lane.returned, pick: pick,
                    isRepeat: pick != nil && pick?.id == lane.unanswered?.id)
                (lane.acknowledged, lane.returned, lane.isAsking, lane.retryAt) = ([], [], true, nil)
                lane.since = lane.since ?? now
                ask(.backlog(request))
            } else {
                lane.since = nil
            }
            picking.lanes[index] = lane
        }
    }

    /// Reserves the free slots for a pick, if one can start.
    private mutating func nextPick(_ lane: inout Picking.Lane) -> Pick? {
        guard isAcceptingJobs, let owner = lease.owner, !lease.isUncertain, lane.quietUntil.map({ $0 <= now }) ?? true,
            // No prefetch limit stops the picks while results cannot be written or published.
            settledRuns.total + publishing.total < FleetStore.unsettledMax
        else { return nil }
        let wanted = min(intake.roomForPick(lane.subsystem), BatchLimit.claim)
        if wanted <= 0 { return nil }
        lane.dueAt = nil
        let types = (settings.types[lane.subsystem] ?? []).filter { !pauses.isPaused(type: $0) }
        if types.isEmpty { return nil }
        intake.reserveForPick(lane.subsystem, wanted)
        picking.lastRequest += 1
        let id = lane.unanswered.flatMap { $0.owner == owner ? $0.id : nil } ?? "\(picking.lastRequest)"
        return Pick(subsystem: lane.subsystem, types: types.map(\.name), owner: owner, id: id, wanted: wanted)
    }

    mutating func picked(
        _ request: BacklogRequest, _ arrivals: [Arrival], _ refused: [RejectedDelivery], wait: Duration?
    ) {
        guard var lane = picking[request.subsystem] else { return }
        (lane.isAsking, lane.since, lane.failures) = (false, nil, 0)
        if request.pick != nil {
            lane.unanswered = nil
            lane.quietUntil = arrivals.isEmpty && refused.isEmpty ? now + Picking.quietTime : nil
        }
        picking[request.subsystem] = lane
        guard let pick = request.pick else { return }
        intake.release(pick.subsystem, pick.wanted)
        if let wait { expectJobs(of: pick.subsystem, in: wait) }
        // Jobs that were picked for an epoch that has ended cannot be claimed.
        guard pick.owner == lease.owner else {
            return requeue(arrivals.map(\.tag) + refused.map(\.tag))
        }
        refusals.add(contentsOf: refused)
        arrive(arrivals)
    }

    mutating func backlogFailed(_ request: BacklogRequest) {
        guard var lane = picking[request.subsystem] else { return }
        lane.acknowledged += request.acknowledged
        lane.returned += request.returned
        lane.isAsking = false
        lane.failures += 1
        lane.retryAt = now + RetryLoop().pause(afterFailure: lane.failures, using: &random)
        if let pick = request.pick {
            (lane.unanswered, lane.dueAt) = (pick, now)
            intake.release(pick.subsystem, pick.wanted)
        }
        picking[request.subsystem] = lane
    }
}
