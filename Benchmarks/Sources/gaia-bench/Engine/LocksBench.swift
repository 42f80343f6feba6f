import ArgumentParser
import FleetConfiguration
import FleetCoordination
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import FleetStore
import Foundation
import PostgresClient
import Synchronization

struct LocksBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "locks", abstract: "Many waiters for one lock, and many locks at once.",
        discussion: """
            Runs workers in this process, each with its own lease, two \
            database connections and a listener, like a worker process.

            One lock: each waiter acquires and releases it the given number of times, without a pause, so that only the \
            handover is measured. The benchmark also checks that no two waiters have the lock at once.

            Many locks: all are acquired, held at the same time, and released.
            """)

    @Option(help: "The number of waiters for the one lock.")
    var waiters = 100
    @Option(help: "How often each waiter acquires it.")
    var rounds = 20
    @Option(help: "The number of different locks to hold at once.")
    var locks = 10_000
    @Option(help: "The number of workers.")
    var workers = 4
    @OptionGroup var output: OutputOptions

    func validate() throws {
        try checkCounts(waiters, rounds, locks, workers)
    }

    func measure(_ report: Report) async throws {
        try await Lab.run(report) { lab in
            try await LockUsers.with(lab, workers: workers) { users in
                showProgress("taking locks …")
                report.add("one job alone: acquire and release a lock", try await users.idle(cycles: 500) * 1_000, "ms")
                try await users.contend(waiters: waiters, rounds: rounds, report)
                let (taking, giving) = try await users.hold(locks: locks)
                report.add("\(Terminal.grouped(locks)) locks at once: acquire", Double(locks) / taking, "/s")
                report.add("\(Terminal.grouped(locks)) locks at once: release", Double(locks) / giving, "/s")
            }
        }
    }
}

/// Workers without a broker, which only use locks.
private struct LockUsers: Sendable {
    private struct Member: Sendable {
        let client: LockClient
        let owner: WorkerEpoch

        func claimant(_ number: Int) -> LockClaimant {
            LockClaimant(job: JobIdentity(subsystem: "bench", key: "\(number)"), token: 1, owner: owner)
        }
    }

    private let members: [Member]
    private static let patience: Duration = .seconds(120)

    static func with(_ lab: Lab, workers: Int, _ body: (LockUsers) async throws -> Void) async throws {
        var configuration = FleetStore.keyed(try PostgresConfiguration(url: lab.stack.database.url))
        configuration.poolSize = 2
        let logger = lab.configuration.logger
        try await withThrowingTaskGroup(of: Void.self) { group in
            var pools: [PostgresPool] = []
            var members: [Member] = []
            for number in 1...workers {
                let pool = PostgresPool(configuration: configuration, logger: logger)
                pools.append(pool)
                group.addTask { try await pool.run() }
                let store = FleetStore(pool: pool)
                let registration = WorkerRegistration(
                    name: "bench-\(number)", host: "bench", processID: ProcessInfo.processInfo.processIdentifier,
                    subsystems: ["bench"], slots: 1)
                let owner = try await store.register(registration, lease: .seconds(3_600))
                let client = LockClient(store: store, logger: logger)
                group.addTask { await client.run() }
                let listener = PostgresListener(
                    configuration: configuration, channels: [FleetStore.lockChannel(of: owner.worker)], logger: logger)
                group.addTask { try await listener.run() }
                group.addTask { for await notification in listener.notifications { client.handle(notification) } }
                members.append(Member(client: client, owner: owner))
            }
            let result: Result<Void, any Error>
            do { result = .success(try await body(LockUsers(members: members))) } catch { result = .failure(error) }
            for member in members { member.client.end() }
            for pool in pools { await pool.close() }
            group.cancelAll()
            while let ended = await group.nextResult() { _ = ended }
            try result.get()
        }
    }

    private func member(_ number: Int) -> Member { members[number % members.count] }

    /// - Returns: the seconds to acquire and release a lock that nobody else wants.
    func idle(cycles: Int) async throws -> Double {
        let (client, claimant) = (member(0).client, member(0).claimant(0))
        let begin = ContinuousClock.now
        for _ in 0..<cycles {
            _ = try await client.acquire("idle", for: claimant, within: Self.patience)
            await client.release("idle", for: claimant)
        }
        return begin.secondsAgo / Double(cycles)
    }

    /// Observes the contended lock outside of the database.
    private final class LockObserver: Sendable {
        let state: Mutex<ObservedLock>
        init(waiters: Int) { state = Mutex(ObservedLock(rounds: [Int](repeating: 0, count: waiters))) }
    }

    private struct ObservedLock {
        var grants = 0
        var isHeld = false
        /// How often each waiter has had it.
        var rounds: [Int]
        var leastWhenFirstWasDone: Int?
        var waited: Duration = .zero
        var waitedMax: Duration = .zero
        var betweenMax = 0
        var tokenMax: Int64 = 0
    }

    func contend(waiters: Int, rounds: Int, _ report: Report) async throws {
        let observer = LockObserver(waiters: waiters)
        let begin = ContinuousClock.now
        try await withThrowingTaskGroup(of: Void.self) { group in
            for number in 0..<waiters {
                group.addTask { try await take(number, rounds, observer) }
            }
            try await group.waitForAll()
        }
        let seconds = begin.secondsAgo
        let end = observer.state.withLock { $0 }
        report.add("\(waiters) waiters for one lock: handovers", Double(end.grants) / seconds, "/s")
        report.add("mean wait", end.waited.inSeconds * 1_000 / Double(end.grants), "ms")
        report.add("longest wait", end.waitedMax.inSeconds * 1_000, "ms")
        // In a fair queue each other waiter gets it once.
        report.add("others that got the lock during one wait, at most", count: end.betweenMax)
        report.add("rounds of the slowest waiter when the first had finished", count: end.leastWhenFirstWasDone ?? 0)
    }

    private func take(_ number: Int, _ rounds: Int, _ observer: LockObserver) async throws {
        let (client, claimant) = (member(number).client, member(number).claimant(number))
        for _ in 0..<rounds {
            let asked = ContinuousClock.now
            let before = observer.state.withLock { $0.grants }
            let token = try await client.acquire("contended", for: claimant, within: Self.patience)
            let isAlone = observer.state.withLock { lock in
                let waited = ContinuousClock.now - asked
                lock.waited += waited
                lock.waitedMax = max(lock.waitedMax, waited)
                lock.betweenMax = max(lock.betweenMax, lock.grants - before)
                lock.grants += 1
                lock.rounds[number] += 1
                if lock.rounds[number] == rounds, lock.leastWhenFirstWasDone == nil {
                    lock.leastWhenFirstWasDone = lock.rounds.min()
                }
                defer {
                    lock.isHeld = true
                    lock.tokenMax = token
                }
                return !lock.isHeld && token > lock.tokenMax
            }
            guard isAlone else {
                throw failure("two jobs had the lock at once, or a token did not rise")
            }
            observer.state.withLock { $0.isHeld = false }
            await client.release("contended", for: claimant)
        }
    }

    /// - Returns: the seconds to acquire all locks, and to release them.
    func hold(locks: Int) async throws -> (taking: Double, giving: Double) {
        let begin = ContinuousClock.now
        try await withThrowingTaskGroup(of: Void.self) { group in
            for number in 0..<locks {
                group.addTask {
                    _ = try await member(number).client.acquire(
                        "lock-\(number)", for: member(number).claimant(number), within: Self.patience)
                }
            }
            try await group.waitForAll()
        }
        let held = ContinuousClock.now
        await withDiscardingTaskGroup { group in
            for number in 0..<locks {
                group.addTask {
                    await member(number).client.release("lock-\(number)", for: member(number).claimant(number))
                }
            }
        }
        return ((held - begin).inSeconds, (ContinuousClock.now - held).inSeconds)
    }
}
