import AMQPClient
import FleetObservability
import Synchronization

/// The state and history of a connection to the broker, from its events. Used for health and metrics.
package final class LinkStatus: Sendable {
    private struct State {
        var isUp = false
        var since = ContinuousClock.now
        var connects = 0
        var losses = 0
        var failures = 0
        var error: String?
        var blockedSince: ContinuousClock.Instant?
        var blockedBefore: Duration = .zero
        var blockedReason = ""
        var consumersCancelled = 0
        /// The broker's errors for refused consumers, by queue.
        var refusals: [String: String] = [:]

        mutating func unblock(_ now: ContinuousClock.Instant) {
            if let since = blockedSince { blockedBefore += now - since }
            blockedSince = nil
        }
    }

    /// What the connection is for, such as `publish`.
    package let role: String
    /// The kind of process, such as `worker`.
    package let part: String
    private let state = Mutex(State())

    package init(role: String, part: String) {
        self.role = role
        self.part = part
    }

    /// Records an event. Call it from the connection's `onEvent`.
    package func note(_ event: AMQPLinkEvent) {
        state.withLock { state in
            let now = ContinuousClock.now
            switch event {
            case .connected:
                (state.isUp, state.since, state.error) = (true, now, nil)
                state.connects += 1
            case .disconnected(let error):
                (state.isUp, state.since, state.error) = (false, now, "\(error)")
                state.losses += 1
                state.refusals = [:]
                state.unblock(now)
            case .retrying(_, let error):
                state.error = "\(error)"
                state.failures += 1
            case .consumerCancelled: state.consumersCancelled += 1
            case .consumerRefused(let queue, let error): state.refusals[queue] = "\(error)"
            case .consumerRestored(let queue): state.refusals[queue] = nil
            case .blocked(let reason):
                if state.blockedSince == nil { state.blockedSince = now }
                state.blockedReason = reason
            case .unblocked: state.unblock(now)
            case .channelRenewed, .declaredAgain: break
            }
        }
    }

    /// When the current connection was opened. Nil if there is none.
    package var connectedSince: ContinuousClock.Instant? { state.withLock { $0.isUp ? $0.since : nil } }

    /// Why the broker refuses a subscription, or why there has been no connection for at least this long. Nil if all is well.
    package func fault(lasting patience: Duration) -> String? {
        state.withLock { state in
            if let refusal = state.refusals.min(by: { $0.key < $1.key }) { return refusal.value }
            return !state.isUp && .now - state.since >= patience ? state.error ?? "the broker does not answer" : nil
        }
    }

    /// Adds problems and facts to a health report.
    package func describe(in health: inout ComponentHealth) {
        let state = state.withLock { $0 }
        let now = ContinuousClock.now
        health.facts["\(role)_connected"] = .flag(state.isUp)
        health.facts["\(role)_reconnects"] = .number(Double(max(0, state.connects - 1)))
        if !state.isUp {
            let seconds = Int((now - state.since) / .seconds(1))
            let reason = state.error.map { ": \($0)" } ?? ""
            health.worsen(.fail, "no connection to the broker to \(role) for \(seconds) s\(reason)")
        } else if let since = state.blockedSince {
            let seconds = Int((now - since) / .seconds(1))
            health.worsen(
                .warn, "the broker has blocked publishing for \(seconds) s (\(state.blockedReason)): check its alarms")
        }
        if let (queue, reason) = state.refusals.min(by: { $0.key < $1.key }) {
            health.worsen(.fail, "cannot consume from \(queue): \(reason)")
        }
    }

    /// For `MetricsRegistry.collect(_:)`.
    package func samples() -> [MetricSample] { Self.samples(of: [self]) }

    /// The same for several connections with one role. Their counts are added, and they are up if one of them is.
    package static func samples(of links: [LinkStatus]) -> [MetricSample] {
        guard let first = links.first else { return [] }
        var (state, blocked) = (State(), Duration.zero)
        for own in links.map({ $0.state.withLock { $0 } }) {
            state.isUp = state.isUp || own.isUp
            state.connects += own.connects
            state.losses += own.losses
            state.failures += own.failures
            state.consumersCancelled += own.consumersCancelled
            blocked = max(blocked, own.blockedBefore + (own.blockedSince.map { .now - $0 } ?? .zero))
        }
        let labels = [("part", first.part), ("role", first.role)]
        return [
            MetricSample(
                "gaia_broker_link_up", .gauge, help: "Whether there is a connection to the broker.", labels,
                value: state.isUp ? 1 : 0),
            MetricSample(
                "gaia_broker_connects_total", .counter, help: "Connections to the broker that were opened.", labels,
                value: Double(state.connects)),
            MetricSample(
                "gaia_broker_losses_total", .counter, help: "Connections to the broker that were lost.", labels,
                value: Double(state.losses)),
            MetricSample(
                "gaia_broker_connect_failures_total", .counter,
                help: "Failed attempts to connect to the broker.", labels, value: Double(state.failures)),
            MetricSample(
                "gaia_broker_blocked_seconds_total", .counter,
                help: "Time for which an alarm of the broker blocked publishing.", labels,
                value: blocked / .seconds(1)),
            MetricSample(
                "gaia_broker_consumers_cancelled_total", .counter,
                help: "Consumers that the broker cancelled because their queue was deleted or lost its leader.", labels,
                value: Double(state.consumersCancelled)),
        ]
    }
}

extension AMQPPublisher {
    /// For `MetricsRegistry.collect(_:)`.
    ///
    /// - Parameter part: the kind of process, such as `worker`.
    package func samples(part: String) -> [MetricSample] {
        let counts = counts
        return [
            ("confirmed", counts.confirmed), ("returned", counts.returned), ("refused", counts.refused),
            ("unknown", counts.unknown), ("not-sent", counts.notSent),
        ].map { outcome, count in
            MetricSample(
                "gaia_broker_published_total", .counter, help: "Published messages, by outcome.",
                [("part", part), ("outcome", outcome)], value: Double(count))
        }
    }
}
