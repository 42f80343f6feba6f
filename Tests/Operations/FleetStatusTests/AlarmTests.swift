import BacklogCapability
import FleetModel
import StepsCapability
import Testing

@testable import FleetOperator
@testable import FleetStatus
@testable import FleetStore

@Suite("Alarms in gaia top")
struct AlarmTests {
    private func alarms(_ snapshot: FleetSnapshot, _ history: History = History(), now: Double = 0) -> [Alarm] {
        frame(snapshot, history, now: now).alarms
    }

    private func expect(
        _ alarms: [Alarm], _ level: Alarm.Level, _ text: String, _ remedy: String,
        _ location: SourceLocation = #_sourceLocation
    ) {
        #expect(
            alarms.contains { $0.level == level && $0.text == text && $0.remedy.contains(remedy) }, "\(alarms)",
            sourceLocation: location)
    }

    private func undecided(_ key: String, _ state: String, _ change: (inout UndecidedJob) -> Void = { _ in })
        -> UndecidedJob
    {
        var job = UndecidedJob(subsystem: "api", key: key, state: state, type: "api.pay.v1", token: 1)
        change(&job)
        return job
    }

    @Test("A healthy fleet has no alarms")
    func well() {
        #expect(alarms(snapshot(ledger([worker()]))) == [])
    }

    @Test("Jobs that have succeeded without an output raise an alarm")
    func missingOutputs() {
        var fleet = ledger([worker()])
        fleet.overview.missingOutputs = [MissingOutputs(type: "api.pay.v1", subsystem: "api", key: "k", jobs: 2)]
        expect(
            alarms(snapshot(fleet)), .warning,
            "2 jobs of api.pay.v1 succeeded in the last hour with an output that could not be stored.",
            "gaia job show api/k")
    }

    @Test("A backlog counts as waiting jobs, and has alarms for blocked groups and for types without a worker")
    func backlog() {
        var backlog = BacklogRecord(SubsystemRecord(name: "api", mode: .fair))
        (backlog.waiting, backlog.ready, backlog.workers) = (6, 4, 1)
        var fleet = ledger([worker()])
        fleet.backlogs = [backlog]
        #expect(frame(snapshot(fleet)).subsystems.map(\.waiting) == [1_210] && alarms(snapshot(fleet)) == [])
        #expect(frame(snapshot(fleet)).subsystems.map(\.ready) == [1_208])
        (backlog.blockedGroups, backlog.unservedTypes) = (1, ["api.new.v1"])
        fleet.overview.undecided = [undecided("k", "discarded") { $0.blocksGroup = true }]
        fleet.backlogs = [backlog]
        let found = alarms(snapshot(fleet))
        expect(found, .warning, "A group of api is blocked, because api/k has not succeeded.", "gaia backlog list api")
        expect(found, .bad, "Jobs wait in the backlog of api, but no live worker runs api.new.v1.", "start a worker")
    }

    @Test("A handler that does not stop has an alarm that names its job and its worker")
    func notStopping() {
        var stuck = worker()
        stuck.notStopping = ["api/k"]
        let found = alarms(snapshot(ledger([stuck])))
        expect(found, .warning, "The handler of api/k does not stop on w.", "gaia job explain api/k")
    }

    @Test("500 remote workers follow the Swift workers, and their silence is one warning")
    func sessions() {
        func fleet(leaseSeconds: Double) -> FleetSnapshot {
            let sessions = (1...500).map {
                worker("s\($0)", id: Int64($0) + 1, leaseSeconds: leaseSeconds, load: [], mode: .remote)
            }
            return snapshot(ledger(sessions + [worker()]))
        }
        #expect(alarms(fleet(leaseSeconds: 5)) == [])
        let silent = frame(fleet(leaseSeconds: -1))
        #expect(silent.workers.first?.record.name == "w")
        #expect(silent.alarms.count == 1)
        expect(
            silent.alarms, .warning, "s1, s2, s3 and 497 more stopped sending heartbeats; others get the jobs.",
            "gaia web")
    }

    @Test("An alarm says that a server does not answer, and how old the data is")
    func servers() {
        var seen = snapshot(ledger([worker()]))
        #expect(alarms(seen, now: 2.9) == [])
        let silent = alarms(seen, now: 12)
        expect(silent, .bad, "The database does not answer, the data shown is 12 s old.", "GAIA_DATABASE_URL")
        expect(silent, .bad, "The broker does not answer, the data shown is 12 s old.", "GAIA_AMQP_URL")
        seen.ledger.failed("connection refused")
        expect(
            alarms(seen, now: 1), .bad,
            "The database does not answer, the data shown is 1 s old: connection refused.", "start it")
        seen.ledger.saw(ledger([worker()]), at: 2)
        #expect(alarms(seen, now: 2) == [])
        let never = FleetSnapshot(known: [])
        #expect(alarms(never, now: 1) == [])
        expect(alarms(never, now: 9), .bad, "The broker does not answer, there is no data from it yet.", "start it")
    }

    @Test("There are alarms for a missing leader and for overdue jobs")
    func leadership() {
        let seen = snapshot(
            ledger([worker()]) { overview in
                overview.leader = nil
                (overview.overdue, overview.overdueSeconds) = (FleetStore.countMax, 75)
            })
        let overdue = "10,000+ jobs are overdue, the first by 75 s."
        #expect(alarms(seen).count == 1, "a dispatcher fixes both")
        expect(
            alarms(seen), .bad, "There is no leader: retries and scheduled jobs are stuck. \(overdue)",
            "gaia dispatcher")
        let led = snapshot(ledger([worker()]) { ($0.overdue, $0.overdueSeconds) = (FleetStore.countMax, 75) })
        expect(alarms(led), .bad, overdue, "gaia doctor")
    }

    @Test("There are alarms for expired and late leases and for lost workers, with the first names of many")
    func leases() {
        let lapsed = (8...12).map { worker("w\($0)", id: Int64($0), leaseSeconds: -Double($0 - 7)) }
        expect(
            alarms(snapshot(ledger(lapsed))), .bad,
            "The leases of w8, w9, w10 and 2 more expired 5 s ago: other workers take over the jobs.", "restart")
        expect(
            alarms(snapshot(ledger([worker("w", leaseSeconds: 9, reported: 100, now: 121)]))), .warning,
            "No lease renewal from w for 21 s.", "log")
        let lost = worker("x", id: 2, state: "gone", lostSeconds: 4)
        expect(
            alarms(snapshot(ledger([worker(), lost]))), .warning, "x died 4 s ago; other workers take over the jobs.",
            "restart it")
        let drained = worker("x", id: 2, state: "gone")
        let replaced = worker("x", id: 3)
        #expect(alarms(snapshot(ledger([worker(), drained]))) == [])
        #expect(alarms(snapshot(ledger([replaced, lost]))) == [])
        expect(alarms(snapshot(ledger([drained]))), .bad, "There are no workers: no jobs run.", "gaia worker")
    }

    @Test("There are alarms for missing queues and queues without a consumer, but not for paused ones")
    func queues() {
        func with(_ queue: BrokerSnapshot.Queue, _ change: (inout LedgerSnapshot) -> Void = { _ in }) -> [Alarm] {
            var told = ledger([worker()])
            change(&told)
            return alarms(snapshot(told, queues: [queue]))
        }
        let alone = BrokerSnapshot.Queue(name: "gaia.jobs.api", ready: 0, consumers: 0)
        expect(with(alone), .bad, "gaia.jobs.api has no consumer, although there are workers for api.", "restart")
        let paused = with(alone) { $0.pauses = [PauseRecord(scope: "api", reason: "a release", since: "")] }
        #expect(paused.map(\.text) == ["api is paused: a release."] && paused[0].remedy == "to resume: gaia resume api")
        let foreign = BrokerSnapshot.Queue(name: "gaia.jobs.browser", ready: 1_500, consumers: 0)
        let unserved = "gaia.jobs.browser has 1,500 jobs, but no worker serves browser."
        expect(with(foreign), .bad, unserved, "start your own service")
        expect(with(foreign) { $0.parts = StatusParts(workerNeeds: ["browser": nil]) }, .bad, unserved, "gaia worker")
        #expect(with(BrokerSnapshot.Queue(name: "gaia.jobs.browser", ready: 0, consumers: 0)) == [])
        let missing = BrokerSnapshot.Queue(name: "gaia.jobs.api", ready: nil, consumers: nil)
        expect(with(missing), .bad, "Missing queue: gaia.jobs.api.", "gaia topology apply")
        #expect(with(BrokerSnapshot.Queue(name: "gaia.jobs.browser", ready: nil, consumers: nil)) == [])
        let asked = BrokerSnapshot.Queue(name: "gaia.enqueue", ready: 3, consumers: 0)
        expect(with(asked), .bad, "gaia.enqueue has no consumer, although dispatcher-1 is the leader.", "restart it")
        let leaderless = with(asked) { $0.overview.leader = nil }
        let both =
            "There is no leader: retries and scheduled jobs are stuck. gaia.enqueue has 3 requests, but no dispatcher consumes from it."
        expect(leaderless, .bad, both, "gaia dispatcher")
        let lost = BrokerSnapshot.Queue(name: "gaia.unroutable", ready: 2, consumers: 0)
        expect(with(lost), .warning, "gaia.unroutable has 2 jobs of subsystems without a queue.", "gaia dead list")
    }

    @Test("There are alarms for discarded jobs, too many connections and broker alarms, the most severe first")
    func others() {
        var fleet = ledger([worker()]) { ($0.sessions, $0.sessionsMax) = (85, 100) }
        fleet.failures.jobsByType = ["api.request.v1": 3]
        var seen = snapshot(fleet, at: 5)
        seen.broker.saw(
            BrokerSnapshot(queues: [], alarms: ResourceAlarm.all(of: "rabbit@a", memory: true, disk: false)), at: 5)
        let found = alarms(seen, now: 5)
        expect(found, .warning, "3 jobs of api.request.v1 were discarded in the last hour.", "gaia dead list")
        expect(found, .warning, "The database has 85 of 100 connections in use.", "max_connections")
        expect(found, .bad, "rabbit@a is short of memory: all publishers are blocked.", "rabbitmq-diagnostics")
        #expect(found.map(\.level) == [.bad, .warning, .warning])
        seen.broker.saw(BrokerSnapshot(queues: [], managementFault: "it answers with 401"), at: 5)
        expect(
            alarms(seen, now: 5), .warning,
            "The management plugin does not answer, so alarms of the broker are not shown: it answers with 401.",
            "GAIA_MANAGEMENT_URL")
        let many = (1...FleetStore.workersMax).map { worker("w\($0)", id: Int64($0)) }
        #expect(alarms(snapshot(ledger(many))) == [])
        expect(
            alarms(snapshot(ledger(many) { $0.workers = 1_200 })), .note,
            "Only 1,000 of 1,200 workers are shown; totals leave out the rest.", "dashboards")
    }

    @Test("Decisions come first, then warnings about more jobs, and each has a link and advice without a command")
    func worstFirst() {
        let open = SubsystemNotice(.circuitOpen, "circuit breaker for a:1 is open", subject: "a:1")
        var fleet = ledger([worker(load: [counters("api", ended: 0, notices: [open])])]) {
            ($0.indeterminateJobs, $0.undecided) = (1, [undecided("k", "indeterminate")])
        }
        fleet.failures.jobsByType = ["a.b.v1": 2, "api.request.v1": 222]
        fleet.attempts = [
            "a.b.v1": OutcomeCounts(succeeded: 5, retried: 45), "a.c.v1": OutcomeCounts(succeeded: 99, retried: 20),
        ]
        let found = alarms(snapshot(fleet, queues: [.init(name: "gaia.dead", ready: 3, consumers: 0)]))
        #expect(
            found.map(\.text) == [
                "api/k is indeterminate.",
                "Jobs of 2 types were discarded in the last hour: api.request.v1 (222), a.b.v1 (2).",
                "45 of 50 attempts of a.b.v1 led to a retry in the last 5 minutes.",
                "w, api: circuit breaker for a:1 is open", "3 messages are dead-lettered.",
            ])
        #expect(found.map(\.link.path) == ["/job", "/failures", "/jobs", "/type", "/messages"])
        #expect(found[1].link.query.isEmpty && found[1].command.hasSuffix("gaia dead list"))
        #expect(found.allSatisfy { !$0.advice.contains("gaia ") })
        #expect(!String(describing: found[2]).contains("retrying"), "the jobs may be discarded by now")
        #expect(found[3].text(hiding: { $0 == "api" }) == "w, api: (hidden)")
    }

    @Test("A job that blocks a group and a run is one decision, and so is a run with several failures")
    func decisions() {
        var backlog = BacklogRecord(SubsystemRecord(name: "api", mode: .fair))
        backlog.blockedGroups = 1
        let payment = undecided("pay", "indeterminate") {
            ($0.blocksGroup, $0.blocksJobs, $0.blockedRun) = (true, true, "r1")
        }
        var fleet = ledger([]) { ($0.indeterminateJobs, $0.blockedJobs, $0.undecided) = (1, 4, [payment]) }
        fleet.backlogs = [backlog]
        let one = alarms(snapshot(fleet))
        #expect(
            one.map(\.text) == [
                "api/pay is indeterminate. It blocks its group and the run r1.", "There are no workers: no jobs run.",
            ])
        #expect(one[0].decisions?.first?.choices.map(\.verb) == ["resolve", "retry", "resolve"])
        for key in ["a", "b"] {
            fleet.overview.undecided.append(
                undecided(key, "discarded") { ($0.blocksJobs, $0.blockedRun) = (true, "r2") })
        }
        let run = alarms(snapshot(fleet))[1]
        #expect(run.text == "The run r2 is blocked, because api/a, api/b have not succeeded.")
        #expect(run.decisions?.flatMap(\.choices).map(\.verb) == ["retry run", "cancel run"])
    }

    @Test("Stuck undos, jobs that a deploy has stopped and interrupted jobs each have their own alarm and choices")
    func stepObstacles() {
        let jobs = [
            undecided("failed", "indeterminate") {
                ($0.code, $0.step, $0.isWindingDown) = ("undo.failed", "undo:charge", true)
            },
            undecided("doubt", "indeterminate") {
                ($0.code, $0.step, $0.isWindingDown) = ("undo.unknown", "book", true)
            },
            undecided("renamed", "indeterminate") { ($0.code, $0.step) = ("step.skipped", "charge") },
            undecided("lost", "indeterminate"),
        ]
        let fleet = ledger([worker()]) {
            ($0.indeterminateJobs, $0.undoStuckJobs, $0.deployStoppedJobs, $0.undecided) = (4, 2, 1, jobs)
        }
        let found = alarms(snapshot(fleet))
        let expected: Set<String> = [
            "2 jobs cannot undo their steps, among them api/failed, api/doubt.",
            "A deploy has stopped api/renamed: its handler has skipped the recorded step 'charge'.",
            "api/lost is indeterminate.",
        ]
        #expect(Set(found.map(\.text)) == expected)
        let decisions: [Decision] = found.flatMap { $0.decisions ?? [] }
        func choices(_ job: String) -> [String] {
            let all: [Decision.Choice] = decisions.first { $0.title == job }?.choices ?? []
            return all.map { choice in
                let words: [String?] = [choice.verb, choice.fields["step"], choice.fields["decision"]]
                return words.compactMap { $0 }.joined(separator: " ")
            }
        }
        let ofFailed = ["retry", "resolve undo:charge succeeded", "resolve charge skipped", "resolve discarded"]
        #expect(choices("api/failed") == ofFailed)
        #expect(choices("api/doubt") == ["resolve book succeeded", "resolve book skipped", "resolve discarded"])
        #expect(choices("api/renamed") == ["retry", "resolve charge skipped", "resolve discarded"])
    }

    @Test("Jobs that are slow to end have one alarm, which names the oldest")
    func slowEndings() {
        func texts(jobs: Int, isUndoing: Bool) -> [String] {
            let slow = SlowEndings(subsystem: "api", key: "k", seconds: 1_200, isUndoing: isUndoing, jobs: jobs)
            return alarms(snapshot(ledger([worker()]) { $0.slowEndings = slow })).map(\.text)
        }
        let span = Format.span(1_200)
        #expect(texts(jobs: 1, isUndoing: true) == ["api/k has been winding down for \(span)."])
        let several = "3 jobs are slow to end. The oldest, api/k, has been waiting for its children for \(span)."
        #expect(texts(jobs: 3, isUndoing: false) == [several])
    }

    @Test("Alarms about several queues or hosts are one, which names no host of a hidden type")
    func merging() {
        let notices = ["a.example", "b.example"].map { SubsystemNotice.plain("the breaker for \($0) is open") }
        let fleet = ledger([worker(load: [counters("api", ended: 0, notices: notices)])])
        let unserved = ["x", "y"].map { BrokerSnapshot.Queue(name: "gaia.jobs.\($0)", ready: 2, consumers: 0) }
        let found = alarms(snapshot(fleet, queues: unserved))
        #expect(found.count == 2)
        #expect(found[0].text == "2 queues have messages, but no worker serves them: gaia.jobs.x (2), gaia.jobs.y (2).")
        #expect(found[1].text.contains("b.example") && !found[1].text(hiding: { $0 == "api" }).contains("example"))
    }

    @Test("Notices of several workers that differ only in numbers are shown once")
    func notices() {
        let workers = (1...4).map {
            worker(
                "w\($0)", id: Int64($0),
                load: [counters("api", ended: 0, notices: [.plain("breaker of a:80 is open for \($0) ms")])])
        }
        #expect(
            alarms(snapshot(ledger(workers))).map(\.text) == [
                "w1, w2, w3 and 1 more, api: breaker of a:80 is open for 1 ms"
            ])
    }

    private func alarms(reporting notices: [SubsystemNotice]) -> [Alarm] {
        var workers: [WorkerRecord] = []
        for (index, notice) in notices.enumerated() {
            let load = counters("api", ended: 0, notices: [notice])
            workers.append(worker("w\(index + 1)", id: Int64(index + 1), load: [load]))
        }
        return alarms(snapshot(ledger(workers)))
    }

    @Test("A notice is judged by its kind, even if its text is that of another kind")
    func noticeKinds() {
        let real = SubsystemNotice.noQueue(error: "no answer")
        let bad = alarms(reporting: [real])
        #expect(bad.map(\.text) == ["w1 cannot consume from gaia.jobs.api: no answer"])
        #expect(bad.first?.level == .bad && bad.first?.fault == .queueUnavailable)
        let plain = alarms(reporting: [.plain(real.text)])
        #expect(plain.map(\.text) == ["w1, api: cannot consume from its queue: no answer"])
        #expect(plain.first?.level == .warning && plain.first?.fault == nil)
    }

    @Test("Notices with the same kind and subject are shown once, and those about other subjects are listed together")
    func noticeSubjects() {
        let first = SubsystemNotice(.circuitOpen, "first", subject: "a")
        let same = alarms(reporting: [first, SubsystemNotice(.circuitOpen, "second", subject: "a")])
        #expect(same.count == 1 && same.first?.text.hasSuffix("w2, api: first") == true)
        let other = alarms(reporting: [first, SubsystemNotice(.circuitOpen, "second", subject: "b")])
        #expect(other.count == 1 && other.first?.text.hasPrefix("Workers report 2 similar problems of api") == true)
    }

    @Test("A notice of a kind that only a newer worker knows is shown as a plain one")
    func unknownNoticeKind() throws {
        let json = #"{"kind": "later", "text": "out of paper"}"#
        let notice = try PayloadCoding.decode(SubsystemNotice.self, from: Array(json.utf8))
        #expect(notice == SubsystemNotice.plain("out of paper"))
    }

    @Test("Vanished queues and exchanges get an alarm each")
    func vanished() {
        let parts = [BrokerPart(kind: .exchange, name: "gaia.events"), BrokerPart(kind: .queue, name: "gaia.dead")]
        let fleet = ledger([worker()]) { $0.vanished = parts }
        #expect(
            alarms(snapshot(fleet)).map(\.text) == [
                "In the last hour, the queue gaia.dead had vanished. It is back, without the messages.",
                "In the last hour, the exchange gaia.events had vanished. It is back, without the bindings.",
            ])
    }
}
