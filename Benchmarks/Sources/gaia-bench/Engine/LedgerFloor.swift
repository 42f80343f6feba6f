import AMQPClient
import CLedgerFloor
import Dispatch
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStack
import FleetStore
import Glibc

/// The speed of the servers from C, with the same client libraries as the workers. Each function returns jobs or messages per second.
struct LedgerFloor: Sendable {
    private static let queue = "gaia.floor"
    private static let bytes: Int32 = 300

    let lab: Lab
    let jobs: Int
    let batch: Int32

    func prepare() async throws {
        try await lab.store.makeBareTable()
        let queue = AMQPQueue(name: Self.queue, arguments: ["x-queue-type": .string("quorum")])
        try await AMQPSession.withConnection(lab.amqp) { try await $0.declare(AMQPTopology(queues: [queue])) }
    }

    func publish(_ keys: String) async throws -> Double {
        try await rate { broker, _, seconds in
            gaia_floor_publish(&broker, Self.queue, keys, jobs, Self.bytes, 500, &seconds)
        }
    }

    /// Consumes what ``publish(_:)`` has published.
    func consume() async throws -> Double {
        try await rate { broker, _, seconds in gaia_floor_consume(&broker, Self.queue, jobs, 500, batch, &seconds) }
    }

    func claimAndComplete(_ statements: FloorStatements, _ keys: String) async throws -> Double {
        try await rate(statements) { _, ledger, seconds in gaia_floor_settle(&ledger, keys, jobs, batch, &seconds) }
    }

    /// Runs the whole loop on a backlog, and counts its results in the same way as the workers' results.
    func loop(_ statements: FloorStatements, _ keys: String, threads: Int) async throws -> Double {
        try await withThrowingTaskGroup(of: Void.self) { group in
            let outcome = try await lab.run(backlog: Load(count: jobs, keys: keys)) {
                for _ in 0..<threads { group.addTask { try await loop(statements) } }
                return []
            }
            try await group.waitForAll()
            return outcome.steadyPerSecond
        }
    }

    /// Runs the whole loop on one thread, until no job has arrived for two seconds.
    func loop(_ statements: FloorStatements) async throws {
        _ = try await rate(statements) { broker, ledger, seconds in
            var count = 0
            return gaia_floor_loop(
                &broker, &ledger, Lab.noopQueue, FleetBroker.resultsExchange, "\(NoopParameters.type).succeeded",
                Self.bytes, batch, 2, &count, &seconds)
        }
    }

    /// What the running loops have used.
    static func usage() throws -> ThreadUsage { try ThreadUsage(of: [getpid()], name: GAIA_FLOOR_THREAD) }

    private typealias Call =
        @Sendable (inout gaia_floor_broker, inout gaia_floor_ledger, inout Double) -> UnsafeMutablePointer<CChar>?

    /// Calls C on a thread of Dispatch, since it blocks. The strings stay valid until the call ends.
    private func rate(_ statements: FloorStatements = .bare, _ call: @escaping Call) async throws -> Double {
        let (amqp, database) = (lab.amqp, lab.stack.environment["GAIA_DATABASE_URL"] ?? "")
        let endpoint = amqp.endpoints[0]
        let texts = [
            endpoint.host, amqp.virtualHost, amqp.user, amqp.password, database, statements.claim, statements.complete,
        ]
        return try await withCheckedThrowingContinuation { continuation in
            DispatchQueue.global().async {
                let copies = texts.map { strdup($0) }
                defer { for copy in copies { free(copy) } }
                let lasting = copies.compactMap { UnsafePointer($0) }
                guard lasting.count == texts.count else { preconditionFailure("out of memory") }
                var broker = gaia_floor_broker(
                    host: lasting[0], port: Int32(endpoint.port), virtual_host: lasting[1], user: lasting[2],
                    password: lasting[3])
                var ledger = gaia_floor_ledger(connection: lasting[4], claim: lasting[5], complete: lasting[6])
                var seconds = 0.0
                if let text = call(&broker, &ledger, &seconds) {
                    continuation.resume(throwing: failure(String(cString: text)))
                    free(text)
                } else {
                    continuation.resume(returning: Double(jobs) / seconds)
                }
            }
        }
    }

}
