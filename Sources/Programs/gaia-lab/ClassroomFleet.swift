import FleetBroker
import FleetCommands
import FleetConfiguration
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import FleetStore
import FleetWeb
import Foundation
import PostgresClient
import UsabilityFeature

/// Private servers, a dispatcher, a worker, `gaia web` and a teacher: for the classroom demo.
struct ClassroomFleet: Sendable {
    static let teacher = "teacher"

    let configuration: FleetConfiguration
    let fleet: Fleet
    let stack: Stack
    let pool: PostgresPool
    let producer: JobProducer
    /// Of `gaia web`.
    let port: Int
    let teacherToken, httpToken: String

    var store: UsabilityStore { UsabilityStore(pool: pool) }

    static func use<Value: Sendable>(_ body: @Sendable (ClassroomFleet) async throws -> Value) async throws -> Value {
        let (teacherToken, httpToken) = (AccessSecret.random(), AccessSecret.random())
        let settings = ["GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_HTTP_TOKEN": httpToken]
        return try await withBenchStack(settings: settings) { loaded, fleet, stack in
            try await withCleanup {
                try await loaded.withStore("gaia classroom") { store in
                    Progress.shared.show("starting a dispatcher, a worker and gaia web …")
                    try await store.migrate(Features.ofProgram.schemas)
                    _ = try await store.addAccessToken(
                        teacher, hash: AccessSecret.hash(teacherToken), subsystems: [], role: .teacher)
                    for name in ["dispatcher", "worker"] { try fleet.start(name, name: name) }
                    try await fleet.awaitReady(store, workers: 1, within: .seconds(60))
                    try await fleet.awaitOutput(of: ["worker"], containing: "serves")
                    let port = try HTTPAddress(parsing: await fleet.startWeb()).port
                    let producer = JobProducer(try loaded.amqp("gaia classroom"), logger: loaded.logger)
                    async let publishing: Void = producer.run()
                    let value = try await body(
                        ClassroomFleet(
                            configuration: loaded, fleet: fleet, stack: stack, pool: store.pool, producer: producer,
                            port: port, teacherToken: teacherToken, httpToken: httpToken))
                    await producer.close()
                    try await publishing
                    return value
                }
            } cleanup: {
                try await fleet.stop()
            }
        }
    }

    func send(_ events: [LearnerEvent]) async throws {
        if events.isEmpty { return }
        try await send(job: Job(RecordParameters(app: "gaia-lab", events: events), key: UUID().uuidString))
    }

    func send(job: Job) async throws {
        let outcome = await producer.enqueue([job])[0]
        try Task.checkCancellation()
        guard outcome == .queued else { throw ProcessFailure(.workFailed, "a batch was not published: \(outcome)") }
        if let name = fleet.ended() {
            let log = try String(contentsOfFile: fleet.logFile(of: name), encoding: .utf8)
            throw ProcessFailure(.workFailed, "\(name) ended unexpectedly: \(log.suffix(1_000))")
        }
    }
}
