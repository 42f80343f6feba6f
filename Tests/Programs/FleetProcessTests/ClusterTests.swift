import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetTestKit
import Foundation
import Glibc
import TestSupport
import Testing

@testable import FleetStack

/// A real cluster of three nodes with a fleet of real processes.
@Suite("A RabbitMQ cluster", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct ClusterTests {
    /// The number of jobs before the node is killed, and after it.
    private static let half = 300
    /// The number of HTTP calls that are running when the node is killed.
    private static let held = 40

    /// Runs `body` with a new cluster, which is removed afterwards.
    private func withCluster(_ body: (PrivateCluster) async throws -> Void) async throws {
        let directory = temporaryDirectory("cluster")
        let cluster = try await PrivateCluster.start(in: directory)
        let result: Result<Void, any Error>
        do { result = .success(try await body(cluster)) } catch { result = .failure(error) }
        try await cluster.stop()
        try FileManager.default.removeItem(atPath: directory)
        try result.get()
    }

    /// A publisher for each node. Each job is published to one node after another until it is confirmed.
    private func withProducers<Value>(
        _ cluster: PrivateCluster, _ body: (ClusterProducers) async throws -> Value
    ) async throws -> Value {
        let producers = try ClusterProducers(cluster)
        let running = Task { try await producers.run() }
        let result: Result<Value, any Error>
        do { result = .success(try await body(producers)) } catch { result = .failure(error) }
        await producers.close()
        try await running.value
        return try result.get()
    }

    @Test("If the node that leads the job queue is killed under load, every job runs once, and the node recovers")
    func nodeKilled() async throws {
        let killed = Gate()
        // Some calls last until the node has ended, so workers hold unacknowledged deliveries at that time.
        let answer: @Sendable (HTTPTarget.Request) async throws -> Int = { request in
            if (Self.half - Self.held + 1...Self.half).contains(request.number) { try await killed.pass() }
            return 200
        }
        try await HTTPTarget.use(answer: answer) { target in
            try await withCluster { cluster in
                try await Isolated.use(amqpURL: cluster.amqpURL) { place in
                    try await TestFleet.use(place, durable: true, workers: 0) { fleet in
                        try await underLoad(cluster, place, fleet, target, killed)
                    }
                }
            }
        }
    }

    private func underLoad(
        _ cluster: PrivateCluster, _ place: Isolated, _ fleet: TestFleet, _ target: HTTPTarget, _ killed: Gate
    ) async throws {
        let jobs = (0..<2 * Self.half + 30).map {
            Job(
                type: "api.request.v1", key: "job-\($0)", payload: target.payload,
                replyTo: fleet.mailbox.replyQueue)
        }
        let (first, second) = (jobs[..<Self.half], jobs[Self.half..<2 * Self.half])
        let last = jobs[(2 * Self.half)...]
        let queue = FleetBroker.jobsQueue("api")
        try await ProgramGroup.use(environment: place.environment) { programs in
            let children = [
                try await programs.serve("dispatcher", "dispatcher"),
                try await programs.serve("worker", "first"), try await programs.serve("worker", "second"),
            ]
            for name in ["results", queue] { try await cluster.awaitQuorum(of: name) }
            try await withProducers(cluster) { producers in
                try await producers.enqueue(first)
                try await target.wait(for: "all calls of the first half") { $0.count == Self.half }
                let node = try await eventually("the queue to have a leader") { () async throws -> PrivateBroker? in
                    try await cluster.quorum(of: queue).first { $0.state == "leader" }.flatMap { cluster.node($0.node) }
                }
                async let publishing: Void = producers.enqueue(second)
                try node.kill()
                let keys = Set(second.map(\.key))
                try await fleet.mailbox.wait(for: "a result of the second half") { contents in
                    contents.results.contains { $0.key.map { keys.contains($0) } ?? false }
                }
                killed.open()
                try await publishing
                try await expectDone(first + second, fleet, target, cluster, children)

                // After its restart, the node catches up and works like the others.
                try await node.startAgain()
                try await cluster.awaitQuorum(of: queue)
                try await producers.enqueue(last, on: node)
                try await expectDone(jobs[...], fleet, target, cluster, children)
            }
            // Copies of jobs that were published twice can be left. The last worker gets them before this job.
            #expect(try await children[1].stop(grace: testTimeout) == .exited(0))
            try await fleet.enqueuePatiently([Job(type: "api.request.v1", key: "end", payload: target.payload)])
            try await fleet.mailbox.result(of: "end")
            for child in [children[0], children[2]] { #expect(try await child.stop(grace: testTimeout) == .exited(0)) }
            #expect(try await fleet.leftover(in: queue) == 0)
            #expect(try await place.ready(in: FleetBroker.deadQueue) == 0)
        }
    }

    /// Waits for all results and checks that each job ran once.
    private func expectDone(
        _ jobs: ArraySlice<Job>, _ fleet: TestFleet, _ target: HTTPTarget, _ cluster: PrivateCluster,
        _ children: [ChildProcess]
    ) async throws {
        let wanted = Set(jobs.map(\.key))
        do {
            try await fleet.mailbox.wait(for: "each result") {
                wanted.isSubset(of: Set($0.results.compactMap(\.key)))
            }
        } catch is WaitTimeout {
            let missing = wanted.subtracting(fleet.mailbox.now.results.compactMap(\.key))
            let columns = ["name", "messages_ready", "messages_unacknowledged", "consumers", "leader", "online"]
            let node = try #require(cluster.nodes.first { $0.isRunning })
            let queues = try await node.control(["list_queues"] + columns)
            let channels = try await node.control(["list_channels", "name", "connection", "messages_unconfirmed"])
            let counts = try await fleet.store.counts(subsystem: "api").mapValues(\.jobs)
            throw WaitTimeout(
                "\(missing.count) of \(wanted.count) results did not come, \(missing.sorted().prefix(5)) among them; "
                    + "the ledger has \(counts); the queues are\n\(queues)\(channels)"
                    + children.map { String($0.capturedOutput.suffix(4_000)) }.joined(separator: "\n--\n"))
        }
        let contents = fleet.mailbox.now
        #expect(Set(contents.results.compactMap(\.key)) == wanted)
        // The reply queues have their results too, even if the killed node was their leader.
        try await fleet.mailbox.wait(for: "an answer to each") {
            wanted.isSubset(of: Set($0.replies.compactMap(\.key)))
        }
        // A result can arrive twice, but with the same id.
        #expect(Set(contents.results.map(\.document)).count == wanted.count)
        #expect(contents.results.allSatisfy { $0.attempt == 1 })
        #expect(try await fleet.store.counts(subsystem: "api").mapValues(\.jobs) == [.succeeded: wanted.count])
        // No worker ended, so no call was repeated.
        #expect(target.requests.map(\.idempotencyKey).sorted() == wanted.sorted())
    }
}

/// A connection for publishing to each node of a cluster.
private struct ClusterProducers: Sendable {
    private let cluster: PrivateCluster
    private let publishers: [AMQPPublisher]

    init(_ cluster: PrivateCluster) throws {
        self.cluster = cluster
        publishers = try cluster.nodes.map { node in
            AMQPPublisher(
                configuration: try AMQPConfiguration(url: node.amqpURL), publishTimeout: .seconds(3),
                logger: testLogger)
        }
    }

    func run() async throws {
        try await withThrowingTaskGroup(of: Void.self) { group in
            for publisher in publishers { group.addTask { try await publisher.run() } }
            try await group.waitForAll()
        }
    }

    func close() async { for publisher in publishers { await publisher.close() } }

    /// Publishes through all nodes at once, in small batches. If a node does not confirm a job, the next node gets it.
    func enqueue(_ jobs: ArraySlice<Job>) async throws {
        try await withThrowingTaskGroup(of: Void.self) { group in
            for (index, start) in stride(from: jobs.startIndex, to: jobs.endIndex, by: 20).enumerated() {
                let batch = jobs[start..<min(start + 20, jobs.endIndex)]
                group.addTask { try await enqueue(batch, beginningWith: index) }
            }
            try await group.waitForAll()
        }
    }

    private func enqueue(_ jobs: ArraySlice<Job>, beginningWith index: Int) async throws {
        var open = Array(jobs)
        var turn = index
        try await eventually("every job to be confirmed") {
            let outcomes = await publishers[turn % publishers.count].publish(open.map { $0.message() })
            open = zip(open, outcomes).filter { $1 != .confirmed }.map(\.0)
            turn += 1
            return open.isEmpty
        }
    }

    /// Publishes through one node.
    func enqueue(_ jobs: ArraySlice<Job>, on node: PrivateBroker) async throws {
        guard let index = cluster.nodes.firstIndex(where: { $0.nodeName == node.nodeName }) else { return }
        try await eventually("the node to take jobs again") {
            await publishers[index].publish(jobs.map { $0.message() }).allSatisfy { $0 == .confirmed }
        }
    }
}
