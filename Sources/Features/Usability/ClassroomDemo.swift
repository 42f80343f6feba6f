import ArgumentParser
import FleetHost
import FleetModel
import FleetStore
import FleetWeb
import Foundation
import PostgresClient

/// `./gaia demo classroom`
struct ClassroomDemo: Demo {
    static let configuration = CommandConfiguration(
        commandName: "classroom", abstract: "Watch a simulated class as its teacher.",
        discussion: """
            Starts private servers and a fleet, and prints a code for the teacher to sign in. The 30 learners are ten minutes into \
            their lesson. Three begin to struggle in the first minute, and others later. They do not react to your help.
            """)

    @Option(name: .customLong("for"), duration: "Stop after this time. Without it, the demo runs until Ctrl-C.")
    var length: Duration?

    private static let classID = "7b"
    private static let names = """
        Ada Amir Bea Carlos Chen Dara Elif Emma Farid Grace Hana Ivan Jamal Jonas Kofi Lena Luca Maya Mei Nia Noah Olga Omar Priya \
        Rosa Sam Tariq Uma Yuki Zoe
        """.split(separator: " ").map(String.init)
    /// Nobody should have to wait for the first alerts: the seconds between a learner's actions, and the actions.
    private static let scripts: [String: (pause: Double, kinds: [LearnerEvent.Kind])] = [
        "Maya": (3, [.error, .error, .error, .error, .error]),
        "Jonas": (4, [.error, .hint, .hint, .error, .hint, .hint, .error, .hint]),
        "Priya": (10, [.attempt, .error, .undo, .error, .help]),
    ]

    func run(in fleet: DemoFleet) async throws {
        let (teacher, code, site) = ("teacher", SignInCode(), "http://127.0.0.1:\(fleet.port)")
        try await fleet.store.addToken(teacher, secret: AccessSecret.random(), grants: [Grant("class", Self.classID)])
        _ = try await fleet.store.addCode(code, for: teacher, lifetime: .seconds(86_400))
        // The usual budget would not allow all the alerts of the first minute.
        try await UsabilityStore(pool: fleet.store.pool)
            .setClass(Self.classID, title: "Maths 7b", teacher: teacher, budget: 48)
        let begin = Date()
        var due = Self.firstLesson(at: begin)[...]
        func sendDue() async throws {
            let events = due.prefix { $0.at <= Date() }
            due = due.dropFirst(events.count)
            if events.isEmpty { return }
            try await fleet.enqueue(
                Job(RecordParameters(app: "gaia-lab", events: Array(events)), key: UUID().uuidString))
        }
        try await sendDue()
        Progress.shared.clear()
        Terminal.print(
            """
            30 simulated learners are working on fractions. Open \(site), and sign in as their teacher with this code:

              \(code.text)

            The code works once. This link fills it in: \(code.link(at: site))

            Alerts also appear here. The page drops one when the learner recovers. Press Ctrl-C to stop.

            """)
        var (lessons, printed) = (1, Int64(0))
        while Date().timeIntervalSince(begin) < length.map({ $0 / .seconds(1) }) ?? .infinity {
            try await Task.sleep(for: .milliseconds(500))
            if due.isEmpty {
                lessons += 1
                due = Self.lesson(lessons, start: Date())[...]
            }
            try await sendDue()
            for row in try await fleet.store.pool.execute(SQL.demoAlerts(lastPrintedID: printed)) {
                printed = row.id
                let time = String(format: "%4.0f s", Date().timeIntervalSince(begin))
                let certainty = Detector.certainty(of: row.score)
                let verdict = row.hasAsked ? "needs help" : "is \(certainty) struggling"
                Terminal.print("\(time)  \(row.name) \(verdict) with \"\(row.question)\": \(row.reasons)")
            }
        }
    }

    private static func lesson(_ number: Int, start: Date) -> [LearnerEvent] {
        let room = SimulatedClass(id: classID, lesson: "Fractions \(number)", start: start, seed: 1)
        return names.flatMap { name in
            room.events(of: name.lowercased()).map { labelled in
                var event = labelled.event
                event.name = name
                event.title = event.item.flatMap { Int($0) }.map { (item: Int) in
                    "What is 1/\(2 + item % 5) + 2/\(3 + item)?"
                }
                return event
            }
        }.sorted { $0.at < $1.at }
    }

    private static func firstLesson(at now: Date) -> [LearnerEvent] {
        var events = lesson(1, start: now - 600)
        for name in names {
            guard let last = events.last(where: { $0.name == name && $0.at < now }) else { continue }
            let script = scripts[name]
            if script != nil { events.removeAll { $0.name == name && (now...now + 240).contains($0.at) } }
            // Each learner acts now. Old events alone would look like a slow system.
            for (step, kind) in ([.attempt] + (script?.kinds ?? [])).enumerated() {
                var event = LearnerEvent(
                    kind, id: "script-\(step)", at: now + Double(step) * (script?.pause ?? 0), classID: classID,
                    learner: last.learner, lesson: last.lesson, item: last.item)
                (event.name, event.answer) = (name, kind == .error ? "2/7" : nil)
                events.append(event)
            }
        }
        return events.sorted { $0.at < $1.at }
    }
}
