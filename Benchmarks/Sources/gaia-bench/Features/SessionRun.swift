import CurlClient
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import FleetStore
import FleetWeb
import Foundation
import PullWorkersFeature
import SessionsFeature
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
    }

    private static let countDelay: Duration = .seconds(11)

    private let options: SessionsBench
    private let lab: Lab
    private let url, secret: String
    private let state = Mutex(State())
    private let names = (1...SessionRun.hosts).map { "host-\($0)" }

    init(_ options: SessionsBench, _ lab: Lab, url: String, secret: String) {
        (self.options, self.lab, self.url, self.secret) = (options, lab, url, secret)
    }

    private var fleet: Fleet { lab.fleet }
    private var report: Report { lab.report }
    private var lessons: Int { min(options.lessons, options.sessions / Self.hosts) }

    func measure(_ results: ResultQueue) async throws {
        // Each phase notices by itself if results are missing.
        async let _: Void = results.read(stall: .seconds(86_400)) { batch in
            state.withLock { $0.succeeded.formUnion(batch.filter { $0.failure == nil }.map(\.key)) }
            return false
        }
        try await startSessions()
        report.add("gaia web, all sessions waiting", bytes: lab.largest(["web"]))
        async let _: Void = lab.sampleWebMemory()
        if options.only.contains(.latency) { try await latency() }
        if options.only.contains(.throughput) { try await throughput() }
        if options.only.contains(.outage) { try await outage() }
        if options.only.contains(.kill) { try await kill() }
        try await awaitOutcomes()
        try await fleet.stop(names)
        let (tasks, lost) = state.withLock { ($0.enqueued.count, $0.enqueued.count - $0.succeeded.count) }
        let doubled = try doubled()
        let verdict = "Of \(Terminal.grouped(tasks)) tasks, \(lost) were lost and \(doubled) had two valid tokens."
        report.note("\(options.sessions) sessions in \(lessons) lessons. \(verdict)")
        if lost + doubled > 0 { report.fail(verdict) }
        if options.only.contains(.backlog) { try await backlog() }
    }

    private func startSessions() async throws {
        for (index, name) in names.enumerated() {
            let count = (options.sessions + index) / Self.hosts
            try fleet.start(
                "session-host --url \(url) --sessions \(count) --lessons \(lessons)", name: name, program: "gaia-bench")
        }
        try await awaitRows("sessions wait", options.sessions, in: "gaia.session")
        // The first task also waits until gaia web consumes its queue.
        try await enqueue("first", 0..<1)
        try await awaitResults("start")
    }

    // MARK: Phases

    private func latency() async throws {
        try await enqueue("latency", count: options.rounds, perSecond: Double(options.rate))
        try await awaitResults("latency")
        let enqueued = state.withLock { $0.enqueued }
        let times = try events("latency").compactMap { key, events in
            enqueued[key].map { Duration.seconds(events[0].at - $0) }
        }
        report.add("from enqueue to session", times: times)
    }

    private func throughput() async throws {
        // Heartbeats and the leader's checks read rows also without tasks. PostgreSQL can report a connection's counts 10 s late.
        try await Task.sleep(for: Self.countDelay)
        let (first, quiet) = (try await rowsRead(), ContinuousClock.now)
        try await Task.sleep(for: Self.countDelay)
        let (before, quietSeconds) = (try await rowsRead(), quiet.secondsAgo)
        let idle = before.merging(first) { ($0 - $1) / quietSeconds }
        let begin = ContinuousClock.now
        try await enqueue("throughput", 0..<options.tasks)
        try await awaitResults("throughput")
        report.add("throughput", Double(options.tasks) * 60 / begin.secondsAgo, "tasks/min")
        try await Task.sleep(for: Self.countDelay)
        let (after, seconds) = (try await rowsRead(), begin.secondsAgo)
        let read = after.map { table, rows in
            (
                table: table,
                rows: (rows - before[table, default: 0] - seconds * idle[table, default: 0]) / Double(options.tasks)
            )
        }
        report.add("rows read while the sessions wait", idle.values.reduce(0, +), "rows/s")
        report.add("rows read for a task", read.reduce(0) { $0 + $1.rows }, "rows")
        for (table, rows) in read.sorted(by: { $0.rows > $1.rows }).prefix(3) {
            report.add("of these, in \(table)", rows, "rows")
        }
    }

    private func outage() async throws {
        // The sessions finish these tasks while the database is down.
        try await enqueue("held", 0..<options.sessions, milliseconds: options.outage * 500)
        try await awaitRows("tasks claimed", options.sessions, in: "gaia.job where key like 'held-%' and token > 0")
        try await lab.stack.database.stop()
        let stopped = SessionEvent.now
        try await enqueue(
            "outage", count: options.sessions, perSecond: Double(options.sessions) / Double(options.outage))
        try await lab.stack.database.startAgain()
        let back = SessionEvent.now
        try await awaitResults("outage")
        let recovery = SessionEvent.now - back
        try await awaitOutcomes()
        let held = try events("held").values.filter { events in events.last { $0.at < stopped }?.kind == .claimed }
        report.add("database down for", back - stopped, "s")
        report.add("from its return to the last result", recovery, "s")
        report.add("tasks that sessions had at its stop", count: held.count)
        report.add(
            "of these, completed with the same token", count: held.count { $0.map(\.kind) == [.claimed, .completed] })
    }

    private func kill() async throws {
        // Tasks of 3 s keep 60 % of the sessions busy, until after the end of the leases.
        let rate = Double(options.sessions) / 5
        async let load: Void = enqueue(
            "kill", count: Int(rate * Double(options.lease + 7)), perSecond: rate, milliseconds: 3_000)
        try await Task.sleep(for: .seconds(5))
        try await fleet.killAndWait(names[0])
        // Requests that the sessions had already sent can still change the ledger.
        try await Task.sleep(for: .seconds(1))
        let claims = try await rows(
            """
            select j.key, j.token, w.name from gaia.job j join gaia.worker w on w.id = j.worker
            where j.state = 'running' and w.host = '\(names[0])'
            """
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
            guard let token = Int(row[1]), let end = ends[row[2]], let events = events[row[0]] else { return nil }
            // A claim that never reached its session is taken back before the lease ends.
            guard events.contains(where: { $0.token == token }) else { return nil }
            return events.first { $0.token > token }.map { .seconds($0.at - end) }
        }
        let moves = try await number(
            "select coalesce(sum(jsonb_array_length(errors)), 0) from gaia.job where key like 'kill-%'")
        report.add("sessions killed", count: ends.count)
        report.add("tasks that had to move", count: claims.count)
        report.add("moves", count: moves)
        report.add("from lease end to another session", times: times)
    }

    private func backlog() async throws {
        let count = options.backlog + options.rounds
        showProgress("backlog: publishing \(Terminal.grouped(count)) tasks …")
        try await enqueue("backlog", 0..<count)
        try await awaitRows("tasks wait", count, in: "gaia.ready_task")
        let curl = CurlMulti()
        let client = PullClient(urls: [url], token: secret, curl: curl, patience: Lab.stall)
        let times = try await withCleanup {
            try await timeClaims(client)
        } cleanup: {
            await curl.close()
        }
        report.add("claim while \(Terminal.grouped(options.backlog)) tasks wait", times: times)
    }

    private func timeClaims(_ client: PullClient) async throws -> [Duration] {
        var profile = PullProfile(name: "backlog", host: "bench", subsystems: [SessionTask.type.subsystem])
        profile.lesson = "lesson-0"
        let owner = try await client.register(profile).owner
        var times: [Duration] = []
        // A claim gets nothing while the tasks are still reserved for the stopped sessions. Such claims are not counted.
        try await lab.wait(for: options.rounds, "claims", every: .zero) {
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
            try await lab.publish(jobs)
        }
    }

    /// Enqueues at a steady rate. A slow confirm does not delay the next task.
    private func enqueue(_ phase: String, count: Int, perSecond: Double, milliseconds: Int = 0) async throws {
        let begin = ContinuousClock.now
        try await withThrowingDiscardingTaskGroup { group in
            for number in 0..<count {
                group.addTask { try await self.enqueue(phase, number..<number + 1, milliseconds: milliseconds) }
                if number.isMultiple(of: 10) { showProgress(number, of: count, phase) }
                try await Task.sleep(until: begin + .seconds(Double(number + 1) / perSecond))
            }
        }
    }

    // MARK: Observing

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
        try await lab.stack.database.psql(sql).split(separator: "\n").map { $0.split(separator: "|").map(String.init) }
    }

    /// The rows that were fetched from each table so far. A connection reports its counts up to a few seconds late.
    private func rowsRead() async throws -> [String: Double] {
        let tables = try await rows(
            "select relname, seq_tup_read + coalesce(idx_tup_fetch, 0) from pg_stat_user_tables where schemaname = 'gaia'"
        )
        return tables.reduce(into: [:]) { $0[$1[0]] = Double($1[1]) }
    }

    private func number(_ sql: String) async throws -> Int {
        guard let number = try await rows(sql).first?.first.flatMap({ Int($0) }) else {
            throw failure("the database returned no number for: \(sql)")
        }
        return number
    }

    // MARK: Waiting

    /// Tasks that get no result are counted as lost at the end.
    private func awaitResults(_ phase: String) async throws {
        try await lab.wait(
            for: state.withLock { $0.enqueued.count }, "results (\(phase))", every: .milliseconds(50), isRequired: false
        ) {
            state.withLock { $0.succeeded.count }
        }
    }

    /// Waits until the live sessions have logged how each claim ended. A result can arrive before that.
    private func awaitOutcomes() async throws {
        let killed = state.withLock { $0.leaseEnds }
        func live() throws -> [SessionEvent] { try events().values.joined().filter { killed[$0.session] == nil } }
        try await lab.wait(for: live().count { $0.kind == .claimed }, "claims ended", every: .milliseconds(500)) {
            try live().count { $0.kind != .claimed }
        }
    }

    private func awaitRows(_ what: String, _ goal: Int, in source: String) async throws {
        try await lab.wait(for: goal, what, every: .milliseconds(500)) {
            try await number("select count(*) from \(source)")
        }
    }
}
