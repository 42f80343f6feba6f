import ArgumentParser
import FleetCommands
import FleetConfiguration
import FleetCoordination
import FleetModel
import FleetStack
import FleetStore
import Foundation
import Logging
import PostgresClient
import Synchronization

extension BenchCommand {
    /// `./gaia bench locks`
    struct Locks: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Many waiters for one lock, and many locks at once.",
            discussion: """
                Starts a private PostgreSQL with synchronous commit. Runs workers in this process, each with its own lease, two \
                database connections and a listener, like a worker process.

                One lock: each waiter acquires and releases it the given number of times, without a pause, so that only the \
                handover is measured. The benchmark also checks that no two waiters have the lock at once.

                Many locks: all are acquired, held at the same time, and released.
                """)

        @Option(name: .long, help: "The number of waiters for the one lock.")
        var waiters = 100
        @Option(name: .long, help: "How often each waiter acquires it.")
        var rounds = 20
        @Option(name: .long, help: "The number of different locks to hold at once.")
        var locks = 10_000
        @Option(name: .long, help: "The number of workers.")
        var workers = 4
        @Flag(name: .long, help: "Print JSON.")
        var json = false

        func validate() throws {
            try checkCounts(waiters, rounds, locks, workers)
        }

        func run() async throws {
            try await report {
                let directory = "\(Stack.defaultDirectory())-bench-\(ProcessInfo.processInfo.processIdentifier)"
                Progress.shared.show("starting PostgreSQL …")
                let database = try await PrivateDatabase.start(PrivateDatabase.Options(directory: directory))
                let figures: Result<LockFigures, any Error>
                do { figures = .success(try await measure(database.url)) } catch { figures = .failure(error) }
                try await database.stop()
                try FileManager.default.removeItem(atPath: directory)
                Progress.shared.clear()
                Terminal.print(json ? try Terminal.json(try figures.get()) : try figures.get().text)
            }
        }

        private func measure(_ url: String) async throws -> LockFigures {
            try await LockBench.with(url, workers: workers) { bench in
                Progress.shared.show("one lock, one waiter …")
                let idle = try await bench.idle(cycles: 500)
                Progress.shared.show("one lock, \(waiters) waiters …")
                let contention = try await bench.contend(waiters: waiters, rounds: rounds)
                Progress.shared.show("\(Terminal.grouped(locks)) locks …")
                let (taking, giving) = try await bench.hold(locks: locks)
                return LockFigures(
                    workers: workers, idleMillisecondsPerCycle: idle * 1_000, contention: contention, locks: locks,
                    locksTakenPerSecond: Double(locks) / taking, locksGivenBackPerSecond: Double(locks) / giving)
            }
        }
    }
}

/// The results of `./gaia bench locks`.
struct LockFigures: Encodable, Sendable {
    struct Contention: Encodable, Sendable {
        let waiters, rounds: Int
        let seconds, handoversPerSecond: Double
        let waitMillisecondsMean, waitMillisecondsMax: Double
        /// How many others got the lock during one wait, at most. In a fair queue each other waiter gets it once.
        let othersServedBetweenMax: Int
        /// When the first waiter has finished all rounds: the rounds of the waiter that has had the lock least often.
        let roundsOfTheLastWhenTheFirstWasDone: Int
    }

    let workers: Int
    let idleMillisecondsPerCycle: Double
    let contention: Contention
    let locks: Int
    let locksTakenPerSecond, locksGivenBackPerSecond: Double

    var text: PrintableText {
        func milliseconds(_ value: Double) -> String { String(format: "%.1f ms", value) }
        func rate(_ value: Double) -> String { "\(Terminal.grouped(Int(value)))/s" }
        let rows: [[String]] = [
            ["one job alone: acquire and release a lock", milliseconds(idleMillisecondsPerCycle)],
            ["\(contention.waiters) waiters for one lock: handovers", rate(contention.handoversPerSecond)],
            ["  mean wait", milliseconds(contention.waitMillisecondsMean)],
            ["  longest wait", milliseconds(contention.waitMillisecondsMax)],
            ["  others that got the lock during one wait, at most", "\(contention.othersServedBetweenMax)"],
            [
                "  rounds of the slowest waiter when the first had finished",
                "\(contention.roundsOfTheLastWhenTheFirstWasDone) of \(contention.rounds)",
            ],
            ["\(Terminal.grouped(locks)) locks at once: acquire", rate(locksTakenPerSecond)],
            ["  release", rate(locksGivenBackPerSecond)],
        ]
        return Terminal.table(["locks, \(workers) workers", "measured"], rows)
    }
}

/// Workers without a broker, which only use locks.
private struct LockBench: Sendable {
    private struct Member: Sendable {
        let client: LockClient
        let owner: WorkerEpoch

        func claimant(_ number: Int) -> LockClaimant {
            LockClaimant(job: JobIdentity(subsystem: "bench", key: "\(number)"), token: 1, owner: owner)
        }
    }

    private let members: [Member]
    private static let patience: Duration = .seconds(120)

    static func with<Value: Sendable>(
        _ url: String, workers: Int, _ body: (LockBench) async throws -> Value
    ) async throws -> Value {
        var configuration = FleetStore.keyed(try PostgresConfiguration(url: url))
        configuration.poolSize = 2
        let logger = Logger(label: "gaia bench") { StreamLogHandler.standardError(label: $0) }
        return try await withThrowingTaskGroup(of: Void.self) { group in
            var pools: [PostgresPool] = []
            var members: [Member] = []
            for number in 1...workers {
                let pool = PostgresPool(configuration: configuration, logger: logger)
                pools.append(pool)
                group.addTask { try await pool.run() }
                let store = FleetStore(pool: pool)
                if number == 1 { try await store.migrate() }
                let registration = WorkerRegistration(
                    name: "bench-\(number)", host: "bench", processID: ProcessInfo.processInfo.processIdentifier,
                    subsystems: ["bench"], slots: 1)
                let owner = try await store.register(registration, lease: .seconds(3_600))
                let client = LockClient(store: store, database: configuration, logger: logger)
                group.addTask { await client.run(worker: owner.worker) }
                members.append(Member(client: client, owner: owner))
            }
            let result: Result<Value, any Error>
            do { result = .success(try await body(LockBench(members: members))) } catch { result = .failure(error) }
            for member in members { member.client.end() }
            for pool in pools { await pool.close() }
            group.cancelAll()
            while let ended = await group.nextResult() { _ = ended }
            return try result.get()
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
        return (ContinuousClock.now - begin).inSeconds / Double(cycles)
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

    func contend(waiters: Int, rounds: Int) async throws -> LockFigures.Contention {
        let observer = LockObserver(waiters: waiters)
        let begin = ContinuousClock.now
        try await withThrowingTaskGroup(of: Void.self) { group in
            for number in 0..<waiters {
                group.addTask { try await take(number, rounds, observer) }
            }
            try await group.waitForAll()
        }
        let seconds = (ContinuousClock.now - begin).inSeconds
        let end = observer.state.withLock { $0 }
        return LockFigures.Contention(
            waiters: waiters, rounds: rounds, seconds: seconds, handoversPerSecond: Double(end.grants) / seconds,
            waitMillisecondsMean: end.waited.inSeconds * 1_000 / Double(end.grants),
            waitMillisecondsMax: end.waitedMax.inSeconds * 1_000, othersServedBetweenMax: end.betweenMax,
            roundsOfTheLastWhenTheFirstWasDone: end.leastWhenFirstWasDone ?? 0)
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
                throw ProcessFailure(.workFailed, "two jobs had the lock at once, or a token did not rise")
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
