import AMQPClient
import FleetBroker
import FleetHost
import FleetModel
import FleetPages
import FleetStatus
import FleetStore
import PostgresClient

extension DashboardPages {
    private var fingerprint: String { self["group"] }
    private static func link(_ fingerprint: String) -> String { address("/failure", ["group": fingerprint]) }

    private func replayList(_ replays: [GroupReplay]) -> HTML {
        if replays.isEmpty { return "" }
        let table = HTML.table(["Group", "State", "Progress", "By", "#Started", ""], replays, bytesMax: 20_000) {
            replay in
            let isRunning = replay.state == "running"
            let wave: HTML =
                replay.wave.first.map {
                    "Wave \(replay.waves) runs \(Format.jobs(replay.wave.count)), such as \(HTML.link(to: $0))."
                } ?? "It waits for the dispatcher."
            let progress: HTML = """
                \(Format.jobs(replay.replayed)) replayed. \(if: isRunning, wave)\
                \(with: replay.failedJob, { "It stopped because \(HTML.link(to: $0)) failed again." })
                """
            return [
                "<a href='\(Self.link(replay.fingerprint))'>d-\(replay.fingerprint, max: 20)</a>", .state(replay.state),
                progress,
                "\(replay.actor, max: 100)", .time(replay.startedAt),
                isRunning ? button("Stop", "stop replay", ["group": replay.fingerprint]) : "",
            ]
        }
        return .section("Replays", table)
    }

    // MARK: Actions

    /// When the page was made. The operator has not seen the jobs that were discarded later.
    private func cutoff() throws -> PostgresTimestamp {
        guard let time = try number("cutoff", 0...Int64.max / 2) else {
            throw PageError("The form has no time. Reload the page.")
        }
        return PostgresTimestamp(microsecondsSinceUnixEpoch: time)
    }

    func replayGroup() throws -> Action {
        let (cutoff, limit) = try (cutoff(), number("limit", 1...1_000_000_000))
        let jobs = limit.map { "up to \(Format.jobs($0))" } ?? "all jobs"
        return Action(
            ReplayGroup("d-\(fingerprint)", limit: limit, before: cutoff.microsecondsSinceUnixEpoch), in: operations,
            question:
                "Replay \(jobs) with this cause? They run in waves of 1, 5, 25 and so on. The replay stops if one fails again.",
            destination: Self.link(fingerprint))
    }

    func stopReplay() -> Action {
        Action(target: "d-\(fingerprint)", question: nil) {
            try await store.stopReplay(of: fingerprint) ? "The replay was stopped after its current wave." : nil
        }
    }

    func dropGroup() throws -> Action {
        let (cutoff, limit) = (try cutoff(), FleetOverview.countMax)
        return Action(
            target: "d-\(fingerprint)",
            question: "Remove all jobs with this cause from the failures? They stay in the ledger as discarded. "
                + "Jobs that they block are cancelled.",
            destination: "/failures"
        ) {
            let count = try await store.dropDiscarded(.group(fingerprint), before: cutoff, atMost: limit)
            return "Dropped \(Format.jobs(count))."
                + (count < limit ? "" : " For the rest, drop again or use gaia dead drop.")
        }
    }
}
