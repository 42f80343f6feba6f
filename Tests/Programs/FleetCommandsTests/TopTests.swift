import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import Foundation
import TestSupport
import Testing

@Suite("gaia top on a terminal", .wholeProduct, .timeLimit(.minutes(30)))
struct TopTests {
    /// Only one subsystem, so that the worker starts quickly.
    private static let settings = ["GAIA_WORKER_SUBSYSTEMS": "gaia"]

    private func publish(_ fleet: TestFleet, _ keys: Range<Int>) async throws {
        try await fleet.enqueue(try keys.map { try Job(NoopParameters(), key: "k-\($0)") })
    }

    @Test("It shows rates, waiting jobs, workers and the leader, as far as they fit", .long)
    func shows() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                _ = try await programs.serve("dispatcher", "dispatcher-a")
                _ = try await programs.serve("worker", "worker-a", Self.settings)
                try await PseudoTerminal.use(["top"], environment: fleet.place.environment) { terminal in
                    try await terminal.wait(for: "a leader, a worker and its rates") {
                        $0.text.contains("leader: dispatcher-a, term 1") && $0.row("worker-a")?.contains("live") == true
                            && $0.row("gaia")?.dropFirst(3).first == "0.0"
                    }
                    var count = 300
                    try await publish(fleet, 0..<count)
                    try await eventually("its rate and latencies") { () async throws -> Bool in
                        // A job counts for the rate for only ten seconds, so more must follow.
                        try await publish(fleet, count..<count + 1)
                        count += 1
                        guard let row = terminal.row("gaia"), row.count > 3, let rate = Double(row[3]) else {
                            return false
                        }
                        // Reports are at least half a second apart.
                        return rate > 0 && rate <= 600 && !row.contains("–")
                    }
                    let told = try await eventually("all jobs to be reported") {
                        let counters = try await fleet.store.workers().first?.load.first?.counters
                        return counters?.ended == count ? counters : nil
                    }
                    #expect(
                        told.failed == 0 && told.run.total == count && told.queued.total == count)

                    _ = try await fleet.store.pause("gaia", reason: "for the test")
                    try await terminal.wait(for: "the subsystem to be paused") {
                        $0.row("gaia")?.dropFirst(2).first == "0"
                            && $0.text.contains("gaia is paused: for the test. → to resume:")
                            && $0.text.contains("gaia resume gaia")
                    }
                    try await publish(fleet, count..<count + 7)
                    try await terminal.wait(for: "the waiting jobs") { $0.row("gaia")?.dropFirst().first == "7" }

                    terminal.resize(columns: 80, rows: 4)
                    try await terminal.wait(for: "the first lines in a small terminal") {
                        $0.lines[0].hasPrefix("leader: ") && $0.lines[3].isEmpty
                    }
                }
            }
        }
    }

    @Test("If the database or the broker is down, it says so and shows the last data", .long)
    func outage() async throws {
        let stack = try await TestStack.start("top")
        let servers = try #require(stack.own)
        try await Isolated.use(on: stack) { place in
            try await ProgramGroup.use(environment: place.environment) { programs in
                _ = try await programs.serve("worker", "worker-a", Self.settings)
                try await PseudoTerminal.use(["top"], environment: place.environment) { terminal in
                    func isWell(_ terminal: PseudoTerminal) -> Bool {
                        terminal.row("worker-a")?.contains("live") == true && !terminal.text.contains("does not answer")
                    }
                    try await terminal.wait(for: "the worker", isWell)
                    try await servers.database.stopImmediately()
                    try await terminal.wait(for: "the alarm for the database") {
                        $0.text.contains("The database does not answer") && $0.row("worker-a") != nil
                    }
                    try await servers.database.startAgain()
                    try await terminal.wait(for: "the database to work again", isWell)

                    try await servers.broker.stop()
                    try await terminal.wait(for: "the alarm for the broker") {
                        $0.text.contains("The broker does not answer")
                    }
                    try await servers.broker.startAgain()
                    try await terminal.wait(for: "the broker to work again", isWell)
                }
            }
        }
    }

    @Test("It warns if the management plugin rejects its requests, because it cannot show broker alarms then", .long)
    func managementRefuses() async throws {
        try await Isolated.use { place in
            var address = try #require(URLComponents(string: place.stack.managementURL))
            (address.user, address.password) = ("gaia", "not-the-password")
            let settings = ["GAIA_MANAGEMENT_URL": try #require(address.string)]
            try await PseudoTerminal.use(["top"], environment: place.environment.merging(settings) { $1 }) { terminal in
                try await terminal.wait(for: "the alarm") {
                    $0.text.contains("! The management plugin does not answer")
                        && $0.text.contains("GAIA_MANAGEMENT_URL")
                        && !$0.text.contains("not-the-password")
                }
            }
        }
    }

    @Test("Without a terminal it says what to use instead, and it can print plain text once")
    func withoutTerminal() async throws {
        try await Isolated.use { place in
            let refused = try await Program.run(try Program.gaia, ["top"], environment: place.environment)
            #expect(refused.status == .exited(64) && refused.output.contains("gaia status"), "\(refused.output)")
            let once = try await Program.topOnce(environment: place.environment)
            #expect(once.status == .exited(0), "\(once.output)")
            #expect(once.output.contains("There are no workers") && once.output.contains("SUBSYSTEM"))
            #expect(!once.output.contains("\u{1B}"))
            let nowhere = [
                "GAIA_AMQP_URL": "amqp://gaia:x@127.0.0.1:1/", "GAIA_DATABASE_URL": "postgres://gaia:x@127.0.0.1:1/x",
            ]
            let away = try await Program.run(try Program.gaia, ["top", "--once"], environment: nowhere)
            #expect(away.status == .exited(69) && away.output.contains("does not answer"), "\(away.output)")
        }
    }

    @Test("A worker reports at once when asked, and not only when it renews its lease")
    func reports() async throws {
        try await TestFleet.use(definitions: [NoopParameters.definition], configure: { $0.lease = .seconds(900) }) {
            fleet in
            try await publish(fleet, 0..<20)
            try await fleet.mailbox.wait(for: "the results") { $0.results.count == 20 }
            try await eventually("the report") {
                try await fleet.store.askForReports()
                return try await fleet.store.workers().first?.load.first?.counters?.ended == 20
            }
            var count = 20
            try await eventually("its rate") { () async throws -> Bool in
                // A job counts for only ten seconds, so more must follow.
                try await publish(fleet, count..<count + 1)
                count += 1
                try await fleet.store.askForReports()
                return try await (fleet.store.workers().first?.rate ?? 0) > 0
            }
        }
    }
}

@Suite("gaia status for scripts", .wholeProduct, .timeLimit(.minutes(30)))
struct StatusTests {
    private func status(_ place: Isolated, _ options: String...) async throws -> (
        code: ChildProcess.ExitStatus, document: JSONValue
    ) {
        let child = try Program.start(
            try Program.gaia, ["status", "--json"] + options, environment: place.environment)
        let code = await child.exitStatus()
        return (code, try JSONValue(Array(child.standardOutput.utf8)))
    }

    @Test("Its JSON has the documented fields, and --check fails while no jobs can run")
    func json() async throws {
        try await Isolated.use { place in
            let (code, document) = try await status(place, "--check", "--quick")
            #expect(code == .exited(1))
            #expect(document["alarms"]?.array?.first?["level"] == .string("bad"))
            #expect(try await status(place).code == .exited(0))
            try await ProgramGroup.use(environment: place.environment) { programs in
                _ = try await programs.serve("dispatcher", "dispatcher-a")
                _ = try await programs.serve("worker", "worker-a", ["GAIA_WORKER_SUBSYSTEMS": "gaia"])
                let document = try await eventually("a fleet without alarms") { () async throws -> JSONValue? in
                    let (code, document) = try await status(place, "--check")
                    // Warnings do not change the exit status, and other tests can cause one by using many connections.
                    let isQuiet = code == .exited(0) && document["alarms"] == .array([])
                    return isQuiet && document["leader"] != nil ? .some(document) : .none
                }
                for name in ["queues", "jobs", "workers", "leader", "pauses", "scheduled", "overdue", "alarms"] {
                    #expect(document[name] != nil, "\(name)")
                }
                let release = document["releases"]?[0]
                #expect(release?["workers"] == .array([.string("worker-a")]))
                #expect(release?["types"] == .array([.string("gaia.noop.v1")]))
                let worker = document["workers"]?.array?.first
                for name in [
                    "id", "name", "host", "process_id", "state", "version", "subsystems", "busy", "slots", "epoch",
                    "lease_ms", "load",
                ] {
                    #expect(worker?[name] != nil, "\(name)")
                }
            }
        }
    }
}
