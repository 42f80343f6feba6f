import FeatureTestKit
import FleetStore
import FleetTestKit
import Foundation
import GAIAFleetSubsystems
import TestSupport
import Testing

/// Notes what the worker does with it.
private struct Printers: Subsystem {
    let name: String
    let events: ObservedValue<[String]>
    var definitions: [JobDefinition] = []

    var slotLimit: Int? { 2 }
    var notices: [String] { ["out of paper"] }
    var resourceSummary: String? { "2 printers" }

    func run() async {
        // Only cancellation ends the sleep.
        try? await Task.sleep(for: noTimeLimit)
        events.update { $0.append("\(name) stopped") }
    }

    func close() async { events.update { $0.append("\(name) closed") } }
}

@Suite("Subsystems in a user's worker", .wholeProduct, .timeLimit(.minutes(30)))
struct SubsystemTests {
    private let events = ObservedValue<[String]>([])

    private func settings(_ fleet: TestFleet, _ more: [String: String] = [:]) throws -> FleetConfiguration {
        let patient = ["GAIA_START_WAIT_MS": "240000", "GAIA_WORKER_DRAIN_MS": "240000"]
        return try FleetConfiguration(
            environment: fleet.place.environment.merging(patient) { $1 }.merging(more) { $1 })
    }

    /// Runs the worker, and calls `body` when its queues exist. Returns when the worker has drained.
    private func run(_ worker: Worker, in fleet: TestFleet, _ body: (ServiceGroup) async throws -> Void) async throws {
        let services = ServiceGroup(services: [worker], logger: testLogger)
        async let running: Void = services.run()
        try await eventually("the worker to register") { try await !fleet.store.workers().isEmpty }
        try await body(services)
        await services.triggerGracefulShutdown()
        try await running
    }

    @Test("The worker keeps to the slot limit, reports notices and resources, and closes in order after the last job")
    func own() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let (recorder, gate) = (Recorder(), Gate())
            let work = Work.definition(recorder) { [events] work, _ in
                try await gate.pass()
                events.update { $0.append("job ended") }
                return work.text
            }
            let subsystems = [
                Printers(name: "first", events: events, definitions: [work]), Printers(name: "second", events: events),
            ]
            let worker = try Worker(settings(fleet), subsystems: subsystems, logger: testLogger)
            try await run(worker, in: fleet) { services in
                try await fleet.enqueue(Work("page"), key: "page")
                try await recorder.awaitRun(of: "page")
                let load = try await eventually("the worker's report") {
                    try await fleet.store.workers().first?.load.first
                }
                #expect(load.slots == 2 && load.notices == [.plain("out of paper")] && load.holdings == "2 printers")
                await services.triggerGracefulShutdown()
                gate.open()
            }
            #expect(events.value == ["job ended", "first stopped", "first closed", "second stopped", "second closed"])
        }
    }

    @Test("A worker that cannot start closes its subsystems")
    func failedStart() async throws {
        let settings = try FleetConfiguration(environment: [
            "GAIA_AMQP_URL": "amqp://user:password@127.0.0.1:1/", "GAIA_START_WAIT_MS": "0",
            "GAIA_DATABASE_URL": "postgres://user@127.0.0.1:1/gaia",
        ])
        let printers = Printers(name: "first", events: events, definitions: [Work.definition(Recorder())])
        let worker = try Worker(settings, subsystems: [printers], logger: testLogger)
        await #expect(throws: (any Error).self) { try await worker.run() }
        #expect(events.value == ["first stopped", "first closed"])
    }

    @Test("A built-in subsystem runs beside the service's own jobs, with the settings of gaia worker")
    func builtIn() async throws {
        let root = FileManager.default.temporaryDirectory.appending(path: "gaia-built-in-\(UUID())")
        try FileManager.default.createDirectory(at: root, withIntermediateDirectories: false)
        defer { try? FileManager.default.removeItem(at: root) }
        try Data("hello".utf8).write(to: root.appending(path: "a.txt"))
        try await TestFleet.use(workers: 0) { fleet in
            let settings = try settings(fleet, ["GAIA_FILE_ROOTS": "data=\(root.path)"])
            let worker = try await Worker(
                settings, definitions: [Work.definition(Recorder())], subsystems: settings.subsystems([.api, .file]),
                logger: testLogger)
            try await run(worker, in: fleet) { _ in
                let read = Job(type: "file.read.v1", key: "read", payload: Array(#"{"path": "data:a.txt"}"#.utf8))
                try await fleet.enqueue([read, Job(Work("own"), key: "own")])
                #expect(try await fleet.mailbox.result(of: "read").output?["content"]?.string == "hello")
                #expect(try await fleet.mailbox.result(of: "own").outcome == "succeeded")
                #expect(try await fleet.store.workers().first?.subsystems.sorted() == ["api", "file", "test"])
            }
        }
    }

    @Test("A built-in subsystem that the machine cannot run is an error that names the missing setting")
    func obstacle() async {
        await #expect(
            throws: ConfigurationError("this service cannot run the subsystem 'file': file.roots is not set")
        ) { try await FleetConfiguration(environment: [:]).subsystems([.file]) }
    }

    @Test("Each built-in subsystem has a public name")
    func names() {
        #expect(SubsystemFactory.builtIn.map(\.name) == BuiltInSubsystem.allCases.map(\.rawValue))
    }
}
