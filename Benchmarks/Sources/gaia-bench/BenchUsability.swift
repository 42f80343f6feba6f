import AddressPolicy
import ArgumentParser
import BrowserPool
import DevTools
import FleetChaos
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack
import Foundation
import PostgresClient
import Synchronization
import UsabilityFeature

extension BenchCommand {
    /// `./gaia bench usability`
    struct Usability: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Learner events per second, and the time until a teacher sees an alert.",
            discussion: """
                Starts private servers, a dispatcher, a worker and gaia web. Chromium shows a teacher's page. The phases are:

                load: batches at a fixed rate, each with random learners from all classes of 30. Meanwhile, probe learners in the \
                teacher's class give their fifth wrong answer in a row. The time runs from its publish until the page has the alert.
                cut: alerts are raised while the browser and a WebSocket client cannot connect.

                Exits with status 1 if an event or an alert is lost or doubled.
                """)

        @Option(name: .long, help: "The number of events per second.")
        var rate = 5_000
        @Option(name: .long, help: "The number of events in a batch.")
        var batch = 250
        @Option(name: .long, help: "The number of learners.")
        var learners = 10_000
        @Option(name: .long, help: "The length of the load.")
        var seconds = 60
        @Option(name: .long, help: "The number of alerts that are timed during the load.")
        var probes = 300
        @Option(name: .long, help: "The number of alerts during the cut.")
        var alerts = 1_000
        @Option(name: .long, help: "The length of the cut.")
        var cutSeconds = 30
        @OptionGroup var output: BenchOutput

        func validate() throws {
            try checkCounts(rate, batch, learners, seconds, probes, alerts, cutSeconds)
            // After ten silent minutes, the learners of the cut would be away and their alerts would end.
            let limits = [
                ("batch", batch, RecordParameters.eventsMax), ("alerts", alerts, 1_000), ("probes", probes, 1_000),
                ("cut-seconds", cutSeconds, 300), ("rate", rate, 100_000), ("learners", learners, 1_000_000),
            ]
            for (name, value, most) in limits where value > most {
                throw ValidationError("--\(name) must be at most \(most)")
            }
        }

        func run() async throws {
            try await output.run(title: "\(rate) events per second from \(learners) learners") {
                try await ClassroomFleet.use { room in
                    let machine = try await Machine.here(room.stack, room.configuration)
                    let pool = try BrowserPool(
                        BrowserPoolSettings(
                            instancesMax: 1, tabsMax: 1, warmTabs: 0,
                            addresses: try AddressPolicy(allowing: ["127.0.0.1"])))
                    let link = try await FaultyLink.start(to: room.port)
                    return try await withCleanup {
                        try await pool.withTab(within: .seconds(60)) { tab in
                            let run = UsabilityRun(options: self, room: room, tab: tab, link: link)
                            return (machine, try await UsabilityFigures(load: run.load(), cut: run.cut()))
                        }
                    } cleanup: {
                        await pool.close()
                        try await link.close()
                    }
                }
            }
        }
    }
}

private struct UsabilityRun: Sendable {
    /// An element of the page, and when it appeared.
    private struct ShownAlert: Decodable {
        let id: Int
        let learner: String
        let at: Int64
    }

    let options: BenchCommand.Usability
    let room: ClassroomFleet
    let tab: BrowserTab
    let link: FaultyLink

    private static let classSize = 30
    private static let kinds = [("click", 8), ("attempt", 3), ("correct", 6), ("error", 2), ("hint", 1)]
        .flatMap { Array(repeating: $0.0, count: $0.1) }
    private static let counted = PostgresStatement(
        name: "bench-counted",
        sql: "select coalesce(sum(events), 0) from usability.event_count where lesson ^@ 'lesson-'")
    private static let stored = PostgresStatement(
        name: "bench-stored", sql: "select count(*) from usability.event where class ^@ 'load'")
    private static let opened = PostgresStatement(
        name: "bench-opened",
        sql: "select id from usability.alert where class = $1 and opened_at is not null order by id")

    // MARK: Load

    func load() async throws -> UsabilityFigures.Load {
        for number in 0...(options.learners - 1) / Self.classSize {
            try await room.store.setClass("load-\(number)", teacher: "teacher-\(number)")
        }
        try await watch("probes", port: room.port)
        let (before, begin, sent) = (try processorSeconds(), ContinuousClock.now, options.rate * options.seconds)
        async let publishing: Void = publish(sent, from: begin)
        async let probing = probe(from: begin)
        async let recovering: Void = recoverProbes()
        var course: [Measured.Sample] = []
        for second in 1...options.seconds {
            try await Task.sleep(until: begin + .seconds(second))
            let done = try await count(Self.counted)
            course.append(Measured.Sample(seconds: (.now - begin).inSeconds, done: done))
            Progress.shared.show("\(Progress.bar(second, of: options.seconds)) \(Terminal.grouped(done)) events stored")
        }
        let end = course[course.count - 1]
        var cores = try processorSeconds()
        for (name, seconds) in cores { cores[name] = (seconds - before[name, default: 0]) / end.seconds }
        try await publishing
        try await wait(for: sent, "events stored") { try await count(Self.counted) }
        let total = (.now - begin).inSeconds
        let (published, _) = try await (probing, recovering)
        let stored = try await count(Self.stored)
        guard stored == sent else { throw ProcessFailure(.workFailed, "\(stored) of \(sent) events were stored") }
        let alerts = try await shown()
        try await check(alerts.map(\.id), in: "the page", of: "probes", expected: options.probes)
        let times = alerts.compactMap { alert in published[alert.learner].map { Duration.milliseconds(alert.at - $0) } }
        guard times.allSatisfy({ $0 >= .zero }) else {
            throw ProcessFailure(.workFailed, "an alert came before the answer that should have raised it")
        }
        return UsabilityFigures.Load(
            stored: stored, backlog: sent - end.done, storedPerSecond: Double(sent) / total, latency: Spread(times),
            cores: cores, course: course)
    }

    /// Does not wait for confirms, so a slow fleet cannot lower the rate. It writes the JSON itself, because an encoder would take
    /// processor time from the fleet.
    private func publish(_ total: Int, from begin: ContinuousClock.Instant) async throws {
        try await withThrowingDiscardingTaskGroup { group in
            var random = SplitMix64(seed: 1)
            for first in stride(from: 0, to: total, by: options.batch) {
                try await Task.sleep(until: begin + .seconds(first) / options.rate, tolerance: .zero)
                let at = try PayloadCoding.encode(Date())
                let events = (first..<min(total, first + options.batch)).map { number in
                    let learner = Int.random(in: 0..<options.learners, using: &random)
                    let (kind, room) = (random.pick(Self.kinds), learner / Self.classSize)
                    let detail =
                        kind == "correct" || kind == "error"
                        ? #""answer":"\#(number % 97)","duration_ms":\#(5_000 + random.next() % 20_000)"#
                        : #""target":"button-\#(number % 7)""#
                    return """
                        {"id":"\(number)","at":\(at),"kind":"\(kind)","class":"load-\(room)","learner":"learner-\(learner)",\
                        "lesson":"lesson-\(room % 20)","item":"item-\((number + 5 * learner) / options.learners / 5)",\(detail)}
                        """
                }
                let payload = #"{"app":"gaia-lab","events":[\#(events.joined(separator: ","))]}"#
                let job = Job(type: RecordParameters.type, key: "load-\(first)", payload: Array(payload.utf8))
                group.addTask { try await room.send(job: job) }
            }
        }
    }

    /// - Returns: by learner, when the last wrong answer was published.
    private func probe(from begin: ContinuousClock.Instant) async throws -> [String: Int64] {
        try await withThrowingTaskGroup(of: (String, Int64).self) { group in
            for number in 0..<options.probes {
                // At random, so that probes are not in step with the batches or the page's refreshes.
                let share = (Double(number) + Double.random(in: 0..<1)) / Double(options.probes)
                let (learner, due) = ("probe-\(number)", begin + .seconds(options.seconds) * share)
                group.addTask {
                    try await Task.sleep(until: due - .seconds(2))
                    try await room.send(errors(1...4, of: learner, in: "probes"))
                    try await Task.sleep(until: due)
                    let at = WallClock.milliseconds
                    try await room.send(errors(5...5, of: learner, in: "probes"))
                    return (learner, at)
                }
            }
            var published: [String: Int64] = [:]
            for try await (learner, at) in group { published[learner] = at }
            return published
        }
    }

    /// Ends each alert after the page has shown it, because a real teacher has only a few at once.
    private func recoverProbes() async throws {
        var (read, learners) = (1, Set<String>())
        let limit = benchStall + .seconds(options.seconds)
        try await wait(for: options.probes, "probes shown", every: .seconds(1), stall: limit, isQuiet: true) {
            let new = try await shown(from: read).map(\.learner)
            read += new.count
            try await room.send(new.filter { learners.insert($0).inserted }.map { event(.correct, 6, $0, "probes") })
            return learners.count
        }
    }

    /// Each process counts for its nearest ancestor with a name.
    private func processorSeconds() throws -> [String: Double] {
        let status = try Stack.status(directory: room.stack.directory)
        var names: [Int32?: String] = [getpid(): "benchmark"]
        (names[status.databaseProcessID], names[status.brokerProcessID]) = ("PostgreSQL", "RabbitMQ")
        for name in ["worker", "dispatcher", "web"] { names[room.fleet.processID(of: name)] = name }
        var processes: [Int32: (parent: Int32, ticks: Double)] = [:]
        for id in try FileManager.default.contentsOfDirectory(atPath: "/proc").compactMap({ Int32($0) }) {
            // A process can end at any time.
            guard let text = try? String(contentsOfFile: "/proc/\(id)/stat", encoding: .utf8),
                let fields = text.split(separator: ")").last?.split(separator: " "), fields.count > 14
            else { continue }
            processes[id] = (Int32(fields[1]) ?? 0, fields[11...14].compactMap { Double($0) }.reduce(0, +))
        }
        var seconds: [String: Double] = [:]
        for (id, process) in processes {
            let ancestors = sequence(first: id) { processes[$0]?.parent }.prefix(processes.count)
            guard let name = ancestors.compactMap({ names[$0] }).first else { continue }
            let owner = name == "benchmark" && id != getpid() ? "Chromium" : name
            seconds[owner, default: 0] += process.ticks / Double(sysconf(Int32(_SC_CLK_TCK)))
        }
        return seconds
    }

    // MARK: Cut

    func cut() async throws -> UsabilityFigures.Cut {
        let received = Mutex<[Int]>([])
        let client = LiveClient(port: { link.port }, token: room.httpToken, topics: ["class.cut.alert.open"]) { event in
            received.withLock { $0.append(event["data"]?["alert"].flatMap { Int($0.text) } ?? 0) }
        }
        defer { client.close() }
        try await wait(for: 1, "clients subscribed") { client.state.connects }
        try await watch("cut", port: link.port)
        link.setDown(true)
        let (begin, length) = (ContinuousClock.now, Duration.seconds(options.cutSeconds))
        for first in stride(from: 0, to: options.alerts, by: 20) {
            let end = min(options.alerts, first + 20)
            Progress.shared.show("\(Progress.bar(first, of: options.alerts)) alerts during the cut")
            try await room.send((first..<end).flatMap { errors(1...5, of: "cut-\($0)", in: "cut") })
            try await Task.sleep(until: begin + length * end / options.alerts)
        }
        try await wait(for: options.alerts, "alerts opened") { try await opened(in: "cut").count - 1 }
        guard try await shown(from: 1).isEmpty else { throw ProcessFailure(.workFailed, "the browser was not cut off") }
        link.setDown(false)
        let (seconds, restoredAt) = ((.now - begin).inSeconds, WallClock.milliseconds)
        try await wait(for: options.alerts, "alerts received") { received.withLock { $0.count - 1 } }
        try await wait(for: options.alerts, "alerts shown") { try await shown(from: 1).count }
        // The page can refresh before its socket is back. A repeat would come with the socket, after a pause of up to 15 s.
        try await Task.sleep(for: min(length, .seconds(17)))
        let alerts = try await shown()
        try await check(alerts.map(\.id), in: "the page", of: "cut", expected: options.alerts)
        try await check(received.withLock { $0 }, in: "the WebSocket client", of: "cut", expected: options.alerts)
        return UsabilityFigures.Cut(
            alerts: options.alerts, seconds: seconds,
            catchUpSeconds: Double(alerts[alerts.count - 1].at - restoredAt) / 1_000)
    }

    // MARK: Both phases

    /// Opens the page of a new class, and waits until it has shown a first alert, which is not measured.
    private func watch(_ id: String, port: Int) async throws {
        try await room.store.setClass(
            id, teacher: ClassroomFleet.teacher, alertsMax: 1_000, escalateAfterSeconds: 3_600)
        _ = try await tab.navigate(to: "http://127.0.0.1:\(port)/sign-in")
        try await tab.session.send(
            Runtime.Evaluate(
                "fetch('/sign-in', {method: 'POST', body: 'token=\(room.teacherToken)', redirect: 'manual'})"))
        _ = try await tab.navigate(to: "http://127.0.0.1:\(port)/class?id=\(id)")
        let script = """
            const shownAlerts = [], knownNodes = new WeakSet();
            new MutationObserver(() => {
              for (const node of document.querySelectorAll("article[data-alert]")) {
                if (!knownNodes.has(node)) shownAlerts.push({id: +node.dataset.alert, learner: node.dataset.learner, at: Date.now()});
                knownNodes.add(node);
              }
            }).observe(document, {childList: true, subtree: true})
            """
        try await tab.session.send(Runtime.Evaluate(script))
        try await room.send(errors(1...5, of: "first-\(id)", in: id))
        try await wait(for: 1, "first alerts shown") { try await shown().count }
        try await room.send([event(.correct, 6, "first-\(id)", id)])
    }

    private func shown(from first: Int = 0) async throws -> [ShownAlert] {
        let answer = try await tab.session.send(Runtime.Evaluate("shownAlerts.slice(\(first))"), within: benchStall)
        guard let alerts = try answer.value?.decode([ShownAlert].self) else {
            throw ProcessFailure(.workFailed, "the browser has left the teacher's page")
        }
        return alerts
    }

    private func check(_ ids: [Int], in place: String, of classID: String, expected: Int) async throws {
        let opened = try await opened(in: classID)
        if opened.count == expected + 1, ids.sorted() == opened { return }
        throw ProcessFailure(
            .workFailed,
            "class \(classID) has \(opened.count - 1) alerts for \(expected) struggles; \(place) missed "
                + "\(Set(opened).subtracting(ids).count) and repeated \(ids.count - Set(ids).count)")
    }

    private func opened(in classID: String) async throws -> [Int] {
        try await room.pool.execute(Self.opened, [.text(classID)]).map { try $0.get(0) }
    }

    private func count(_ statement: PostgresStatement) async throws -> Int {
        try await room.pool.execute(statement).single().get(0)
    }

    private func errors(_ steps: ClosedRange<Int>, of learner: String, in classID: String) -> [LearnerEvent] {
        steps.map { event(.error, $0, learner, classID) }
    }

    private func event(_ kind: LearnerEvent.Kind, _ step: Int, _ learner: String, _ classID: String) -> LearnerEvent {
        var event = LearnerEvent(
            kind, id: "\(step)", at: Date(), classID: classID, learner: learner, lesson: "fractions", item: "item-1")
        event.answer = "\(step)"
        return event
    }

    /// Fails if the count does not grow for the time `stall`.
    private func wait(
        for total: Int, _ what: String, every pause: Duration = .milliseconds(100), stall: Duration = benchStall,
        isQuiet: Bool = false, _ count: () async throws -> Int
    ) async throws {
        var (most, since) = (0, ContinuousClock.now)
        while case let done = try await count(), done < total {
            if done > most { (most, since) = (done, .now) }
            guard .now - since < stall else {
                throw ProcessFailure(.workFailed, "only \(done) of \(total) \(what), and no more for \(stall)")
            }
            if !isQuiet { Progress.shared.show("\(Terminal.grouped(done)) of \(Terminal.grouped(total)) \(what)") }
            try await Task.sleep(for: pause)
        }
    }
}

private struct UsabilityFigures: BenchFigures {
    struct Load: Encodable {
        /// The backlog has the events that were not yet stored when the load ended.
        let stored, backlog: Int
        /// From the first publish until the last event was stored.
        let storedPerSecond: Double
        let latency: Spread
        /// By process: processor seconds per second of load.
        let cores: [String: Double]
        let course: [Measured.Sample]
    }

    struct Cut: Encodable {
        let alerts: Int
        let seconds, catchUpSeconds: Double
    }

    let load: Load
    let cut: Cut

    var text: PrintableText {
        let rows = [
            ["events sent, each stored once", Terminal.grouped(load.stored)],
            ["events stored per second", Terminal.grouped(Int(load.storedPerSecond))],
            ["events waiting when the load ended", Terminal.grouped(load.backlog)],
            ["seconds of the cut", String(format: "%.1f", cut.seconds)],
            ["alerts during it, each shown once and received once", Terminal.grouped(cut.alerts)],
            ["seconds from its end until the page had all", String(format: "%.1f", cut.catchUpSeconds)],
        ]
        let cores = load.cores.sorted { $0.value > $1.value }.map { [$0.key, String(format: "%.2f", $0.value)] }
        return [
            Spread.table([("from publish to the page", load.latency)]), Terminal.table(["what", "measured"], rows),
            Terminal.table(["process", "cores during the load"], cores),
        ].joined(separator: "\n\n")
    }

    var axis: String { "seconds" }
    var panels: [Plot.Panel] {
        [Plot.Panel(title: "events per second", curves: [Plot.Curve(name: "stored", points: load.course.rates)])]
    }
}
