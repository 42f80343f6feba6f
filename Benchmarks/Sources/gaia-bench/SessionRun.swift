import AMQPClient
import CurlClient
import FleetBroker
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack
import FleetStore
import FleetWeb
import Foundation
import Synchronization

/// The phases of `./gaia bench sessions`.
final class SessionRun: Sendable {
    /// The number of processes with sessions. The first one is killed.
    static let hosts = 5

    private struct State {
        /// When the publish of each task began, in seconds since 1970.
        var enqueued: [String: Double] = [:]
        var succeeded: Set<String> = []
        /// When the lease of each killed session ended.
        var leaseEnds: [String: Double] = [:]
        var webBytes: [Int] = []
    }

    private let options: BenchCommand.Sessions
    private let fleet: Fleet
    private let stack: Stack
    private let producer: JobProducer
    private let url, secret: String
    private let state = Mutex(State())
    private let names = (1...SessionRun.hosts).map { "host-\($0)" }

    init(
        _ options: BenchCommand.Sessions, _ fleet: Fleet, _ stack: Stack, _ producer: JobProducer, url: String,
        secret: String
    ) {
        (self.options, self.fleet, self.stack) = (options, fleet, stack)
        (self.producer, self.url, self.secret) = (producer, url, secret)
    }

    private var lessons: Int { min(options.lessons, options.sessions / Self.hosts) }

    func measure(_ results: AMQPConsumer) async throws -> SessionFigures {
        async let _: Void = read(results)
        async let _: Void = sampleMemory()
        try await startSessions()
        var figures = SessionFigures(sessions: options.sessions, lessons: lessons)
        figures.webIdleBytes = fleet.residentBytes(of: "web") ?? 0
        if options.only.contains(.latency) { figures.latency = try await latency() }
        if options.only.contains(.throughput) { figures.tasksPerMinute = try await throughput() }
        if options.only.contains(.outage) { figures.outage = try await outage() }
        if options.only.contains(.kill) { figures.kill = try await kill() }
        try await awaitOutcomes()
        try await fleet.stop(names)
        figures.doubled = try doubled()
        (figures.tasks, figures.lost) = state.withLock { ($0.enqueued.count, $0.enqueued.count - $0.succeeded.count) }
        if options.only.contains(.backlog) { figures.backlog = try await backlog() }
        figures.webBytes = state.withLock { $0.webBytes }
        figures.webPeakBytes = max(figures.webIdleBytes, figures.webBytes.max() ?? 0)
        await results.close()
        return figures
    }

    private func startSessions() async throws {
        for (index, name) in names.enumerated() {
            let count = (options.sessions + index) / Self.hosts
            try fleet.start("bench session-host --url \(url) --sessions \(count) --lessons \(lessons)", name: name)
        }
        try await awaitRows("sessions wait", options.sessions, in: "gaia.pull_worker where poll > 0")
        // The first task also waits until gaia web consumes its queue.
        try await enqueue("first", 0..<1)
        try await awaitResults("start")
    }

    // MARK: Phases

    private func latency() async throws -> Spread {
        try await enqueue("latency", count: options.rounds, perSecond: Double(options.rate))
        try await awaitResults("latency")
        let enqueued = state.withLock { $0.enqueued }
        return Spread(
            try events("latency").compactMap { key, events in enqueued[key].map { Duration.seconds(events[0].at - $0) }
            })
    }

    private func throughput() async throws -> Double {
        let begin = ContinuousClock.now
        try await enqueue("throughput", 0..<options.tasks)
        try await awaitResults("throughput")
        return Double(options.tasks) * 60 / (ContinuousClock.now - begin).inSeconds
    }

    private func outage() async throws -> SessionFigures.Outage {
        // The sessions finish these tasks while the database is down.
        try await enqueue("held", 0..<options.sessions, milliseconds: options.outage * 500)
        try await awaitRows("tasks claimed", options.sessions, in: "gaia.job where key like 'held-%' and token > 0")
        try await stack.database.stop()
        let stopped = SessionEvent.now
        try await enqueue(
            "outage", count: options.sessions, perSecond: Double(options.sessions) / Double(options.outage))
        try await stack.database.startAgain()
        let back = SessionEvent.now
        try await awaitResults("outage")
        let recovery = SessionEvent.now - back
        try await awaitOutcomes()
        let held = try events("held").values.filter { events in events.last { $0.at < stopped }?.kind == .claimed }
        return SessionFigures.Outage(
            seconds: back - stopped, recoverySeconds: recovery, held: held.count,
            kept: held.count { $0.map(\.kind) == [.claimed, .completed] })
    }

    private func kill() async throws -> SessionFigures.Kill {
        // Tasks of 3 s keep 60 % of the sessions busy, until after the end of the leases.
        let rate = Double(options.sessions) / 5
        async let load: Void = enqueue(
            "kill", count: Int(rate * Double(options.lease + 7)), perSecond: rate, milliseconds: 3_000)
        try await Task.sleep(for: .seconds(5))
        try await fleet.killAndWait(names[0])
        // Requests that the sessions had already sent can still change the ledger.
        try await Task.sleep(for: .seconds(1))
        let claims = try await rows(
            "select c.key, c.token, w.name from gaia.pull_claim c join gaia.worker w on w.id = c.worker where w.host = '\(names[0])'"
        )
        try await load
        var ends: [String: Double] = [:]
        for row in try await rows(
            "select name, extract(epoch from lease_until) from gaia.worker where host = '\(names[0])'")
        {
            ends[row[0]] = Double(row[1])
        }
        state.withLock { [ends] in $0.leaseEnds = ends }
        try await awaitResults("kill")
        let events = try events("kill")
        let times = claims.compactMap { row -> Duration? in
            guard let token = Int(row[1]), let end = ends[row[2]] else { return nil }
            return events[row[0]]?.first { $0.token > token }.map { .seconds($0.at - end) }
        }
        return SessionFigures.Kill(
            sessions: ends.count, hadToMove: claims.count,
            moves: try await number(
                "select coalesce(sum(token - 1), 0) from gaia.job where key like 'kill-%' and token > 1"),
            afterLease: Spread(times))
    }

    private func backlog() async throws -> SessionFigures.Backlog {
        let count = options.backlog + options.rounds
        Progress.shared.show("backlog: publishing \(Terminal.grouped(count)) tasks …")
        try await enqueue("backlog", 0..<count)
        try await awaitRows("tasks wait", count, in: "gaia.offer")
        let curl = CurlMulti()
        let client = PullClient(urls: [url], token: secret, curl: curl, patience: benchStall)
        let result: Result<[Duration], any Error>
        do { result = .success(try await timeClaims(client)) } catch { result = .failure(error) }
        await curl.close()
        return SessionFigures.Backlog(
            waiting: try await number("select count(*) from gaia.offer"), claim: Spread(try result.get()))
    }

    private func timeClaims(_ client: PullClient) async throws -> [Duration] {
        var profile = PullProfile(name: "backlog", host: "bench", subsystems: [SessionTask.type.subsystem])
        profile.lesson = "lesson-0"
        let owner = try await client.register(profile).owner
        var times: [Duration] = []
        // A claim gets nothing while the tasks are still reserved for the stopped sessions. Such claims are not counted.
        try await wait("claims", for: options.rounds, every: .zero) {
            let begin = ContinuousClock.now
            if let job = try await client.send(.claim, as: owner, ["request": .string(UUID().uuidString)])["jobs"]?[0] {
                times.append(ContinuousClock.now - begin)
                try await client.send(.complete, as: owner, job: job)
            }
            try await client.send(.renew, as: owner)
            return times.count
        }
        return times
    }

    /// Counts the tasks that were completed twice, or that a session got while the claim before was still valid.
    private func doubled() throws -> Int {
        let ends = state.withLock { $0.leaseEnds }
        return try events().values.count { events in
            let claims = events.filter { $0.kind == .claimed }.sorted { $0.token < $1.token }
            let overlaps = zip(claims, claims.dropFirst()).contains { old, new in
                let isRevoked = events.contains { $0.kind == .revoked && $0.token == old.token }
                return old.token == new.token || !isRevoked && new.at < ends[old.session, default: .infinity]
            }
            return overlaps || events.count { $0.kind == .completed } > 1
        }
    }

    // MARK: Enqueueing

    private func enqueue(_ phase: String, _ numbers: Range<Int>, milliseconds: Int = 0) async throws {
        for start in stride(from: numbers.lowerBound, to: numbers.upperBound, by: 500) {
            let jobs = try numbers[start...].prefix(500).map { number in
                let task = SessionTask(
                    title: "\(milliseconds)", lesson: "lesson-\(number % lessons)", paths: ["\(phase)/\(number)"])
                return try Job(task, key: "\(phase)-\(number)")
            }
            state.withLock { for job in jobs { $0.enqueued[job.key] = SessionEvent.now } }
            if let open = await producer.enqueue(jobs).first(where: { $0 != .queued }) {
                throw ProcessFailure(.workFailed, "a task could not be published: \(open)")
            }
        }
    }

    /// Enqueues at a steady rate. A slow confirm does not delay the next task.
    private func enqueue(_ phase: String, count: Int, perSecond: Double, milliseconds: Int = 0) async throws {
        let begin = ContinuousClock.now
        try await withThrowingDiscardingTaskGroup { group in
            for number in 0..<count {
                group.addTask { try await self.enqueue(phase, number..<number + 1, milliseconds: milliseconds) }
                if number.isMultiple(of: 10) { Progress.shared.show("\(Progress.bar(number, of: count)) \(phase)") }
                try await Task.sleep(until: begin + .seconds(Double(number + 1) / perSecond))
            }
        }
    }

    // MARK: Observing

    private func read(_ results: AMQPConsumer) async {
        for await batch in results.deliveries {
            let keys = batch.compactMap { ResultID($0) }.filter(\.hasSucceeded).map(\.key)
            state.withLock { $0.succeeded.formUnion(keys) }
            results.acknowledge(batch.map(\.tag))
        }
    }

    private func sampleMemory() async throws {
        while let bytes = fleet.residentBytes(of: "web") {
            state.withLock { $0.webBytes.append(bytes) }
            try await Task.sleep(for: .seconds(1))
        }
    }

    /// The events of each task whose key has this prefix, in the order of time.
    private func events(_ prefix: String = "") throws -> [String: [SessionEvent]] {
        let all = try names.flatMap { name in
            try String(contentsOfFile: fleet.logFile(of: name), encoding: .utf8).split(separator: "\n").compactMap {
                SessionEvent($0)
            }
        }
        return Dictionary(grouping: all.filter { $0.key.hasPrefix(prefix) }.sorted { $0.at < $1.at }, by: \.key)
    }

    private func rows(_ sql: String) async throws -> [[String]] {
        try await stack.database.psql(sql).split(separator: "\n").map { $0.split(separator: "|").map(String.init) }
    }

    private func number(_ sql: String) async throws -> Int {
        guard let number = try await rows(sql).first?.first.flatMap({ Int($0) }) else {
            throw ProcessFailure(.internalError, "the database returned no number for: \(sql)")
        }
        return number
    }

    // MARK: Waiting

    /// Tasks that get no result are counted as lost at the end.
    private func awaitResults(_ phase: String) async throws {
        try await wait(
            "results (\(phase))", for: state.withLock { $0.enqueued.count }, every: .milliseconds(50), isRequired: false
        ) {
            state.withLock { $0.succeeded.count }
        }
    }

    /// Waits until the live sessions have logged how each claim ended. A result can arrive before that.
    private func awaitOutcomes() async throws {
        let killed = state.withLock { $0.leaseEnds }
        func live() throws -> [SessionEvent] { try events().values.joined().filter { killed[$0.session] == nil } }
        try await wait("claims ended", for: live().count { $0.kind == .claimed }) {
            try live().count { $0.kind != .claimed }
        }
    }

    private func awaitRows(_ what: String, _ goal: Int, in source: String) async throws {
        try await wait(what, for: goal) { try await number("select count(*) from \(source)") }
    }

    /// Polls until a count reaches its goal, or has not risen for ``benchStall``.
    private func wait(
        _ what: String, for goal: Int, every pause: Duration = .milliseconds(500), isRequired: Bool = true,
        _ count: () async throws -> Int
    ) async throws {
        var (most, since) = (0, ContinuousClock.now)
        while ContinuousClock.now - since < benchStall {
            let now = try await count()
            if now >= goal { return }
            if now > most { (most, since) = (now, .now) }
            if let name = fleet.ended() {
                let log = try String(contentsOfFile: fleet.logFile(of: name), encoding: .utf8)
                throw ProcessFailure(
                    .internalError, "\(name) has ended. The end of its log: \(String(log.suffix(500)))")
            }
            Progress.shared.show(
                "\(Progress.bar(now, of: goal)) \(Terminal.grouped(now)) of \(Terminal.grouped(goal)) \(what)")
            try await Task.sleep(for: pause)
        }
        if isRequired { throw ProcessFailure(.workFailed, "no progress for \(benchStall): \(most) of \(goal) \(what)") }
    }
}
