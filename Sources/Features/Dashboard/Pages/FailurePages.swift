import AMQPClient
import FleetBroker
import FleetHost
import FleetModel
import FleetPages
import FleetStatus
import FleetStore
import PostgresClient

extension DashboardPages {
    /// The most causes to choose the latest from, and the most that are shown.
    private static let causesMax = 2_000
    private static let groupsMax = 30
    /// The most messages and bytes to read from each queue.
    private static let messagesMax = 50
    private static let messageBytesMax = 2 << 20

    private var fingerprint: String { self["group"] }
    private static func link(_ fingerprint: String) -> String { address("/failure", ["group": fingerprint]) }

    func failuresPage() async throws -> WebPage {
        async let watched = dashboard.watch.use().read()
        let cutoff = String(try await store.now().microsecondsSinceUnixEpoch)
        let groups = try await store.discardedGroups(
            atMost: Self.groupsMax, causesMax: Self.causesMax, countMax: FleetOverview.countMax)
        let replays = try await store.replays(ended: 5)
        let table = HTML.table(
            ["Cause", "Type", "#Jobs", "#First", "#Last", ""], groups, empty: "There are no failed jobs.",
            bytesMax: 45_000
        ) { group in
            let isReplaying = replays.contains { $0.fingerprint == group.fingerprint && $0.state == "running" }
            return [
                "<a href='\(Self.link(group.fingerprint))'>\(Self.name(group))</a><small>\(content(group.message, of: group.type, max: 240))</small>",
                "\(group.type, max: 120)", "\(Format.capped(group.count))", .time(group.first), .time(group.last),
                isReplaying
                    ? .badge("replaying", .active)
                    : button("Replay", "replay group", ["group": group.fingerprint, "cutoff": cutoff]),
            ]
        }
        let more: HTML = """
            <p class='hint'>These are the latest \(Self.groupsMax) of at most \(Self.causesMax) causes. <code>gaia dead list</code> searches all.</p>
            """
        let messages = messageCount(await watched.snapshot.broker)
        return WebPage(
            title: "Failures", menu: "/failures", refresh: 2,
            content: """
                <header><h1>Failures</h1><a href='/jobs?state=indeterminate'>Find indeterminate jobs</a></header>
                \(HTML.section("Failed jobs by cause", "\(table)\(if: groups.count == Self.groupsMax, more)"))
                \(replayList(replays))\(HTML.section("Dead-lettered messages", messages))
                """)
    }

    private static func name(_ group: DiscardedGroup) -> HTML {
        "\(group.code.isEmpty ? "no code" : group.code, max: 100)"
    }

    func failurePage() async throws -> WebPage {
        let values = ["group": fingerprint, "cutoff": String(try await store.now().microsecondsSinceUnixEpoch)]
        let group = try await store.discardedGroups(only: fingerprint, countMax: FleetOverview.countMax).first
        let jobs = try await store.discardedJobs(.group(fingerprint), atMost: Self.rowsMax, withPayloads: false)
        let replays = try await store.replays(of: fingerprint, ended: 3)
        let actions = try await store.actions(on: "d-\(fingerprint)", atMost: Self.rowsMax)
        let table = HTML.table(
            ["Job", "Error", "Worker", "#Attempt", "#Failed"], jobs, empty: "No failed jobs have this cause now.",
            bytesMax: 45_000
        ) {
            [
                .link(to: $0.identity), content($0.message, of: $0.type, max: 160), "\($0.worker, max: 100)",
                "\($0.attempt)", .time($0.at),
            ]
        }
        let limit: HTML =
            "<input type='number' name='limit' min='1' aria-label='The most jobs to replay' placeholder='all jobs'>"
        let buttons: HTML =
            "\(button("Replay", "replay group", values, isPrimary: true, inputs: limit))\(button("Drop all", "drop group", values))"
        let summary: HTML? = group.map {
            """
            <p id='explanation'>\(content($0.message, of: $0.type, max: 1_500))<small>\(Format.capped($0.count)) × \($0.type, max: 120) ·
            \($0.kind, max: 20) · first \(HTML.time($0.first)) · last \(HTML.time($0.last))</small></p>
            """
        }
        return WebPage(
            title: "Failure", menu: "/failures", refresh: 1,
            content: """
                <header><h1>\(with: group, Self.name) <code>d-\(fingerprint, max: 20)</code></h1>
                <div>\(if: group != nil && replays.first?.state != "running", buttons)</div></header>\(summary ?? "")\(replayList(replays))
                \(HTML.section("Oldest jobs", aside: "\(if: isOperator, "Open a job to edit its payload")", table))\(activity(actions))
                """)
    }

    private func replayList(_ replays: [GroupReplay]) -> HTML {
        if replays.isEmpty { return "" }
        let table = HTML.table(["Group", "State", "Progress", "By", "#Started", ""], replays, bytesMax: 20_000) {
            replay in
            let isRunning = replay.state == "running"
            let wave: HTML =
                replay.wave.first.map {
                    "Wave \(replay.waves) runs \(Format.jobs(replay.wave.count)), such as \(HTML.link(to: $0))."
                } ?? "It waits for the dispatcher."
            let progress: HTML = """
                \(Format.jobs(replay.replayed)) replayed. \(if: isRunning, wave)\
                \(with: replay.failedJob, { "It stopped because \(HTML.link(to: $0)) failed again." })
                """
            return [
                "<a href='\(Self.link(replay.fingerprint))'>d-\(replay.fingerprint, max: 20)</a>", .state(replay.state),
                progress,
                "\(replay.actor, max: 100)", .time(replay.startedAt),
                isRunning ? button("Stop", "stop replay", ["group": replay.fingerprint]) : "",
            ]
        }
        return .section("Replays", table)
    }

    // MARK: Actions

    /// When the page was made. The operator has not seen the jobs that failed later.
    private func cutoff() throws -> PostgresTimestamp {
        guard let time = try number("cutoff", 0...Int64.max / 2) else {
            throw PageError("The form has no time. Reload the page.")
        }
        return PostgresTimestamp(microsecondsSinceUnixEpoch: time)
    }

    func replayGroup() throws -> Action {
        let (cutoff, limit) = try (cutoff(), number("limit", 1...1_000_000_000))
        let jobs = limit.map { "up to \(Format.jobs($0))" } ?? "all jobs"
        return Action(
            ReplayGroup("d-\(fingerprint)", limit: limit, before: cutoff.microsecondsSinceUnixEpoch), in: operations,
            question:
                "Replay \(jobs) with this cause? They run in waves of 1, 5, 25 and so on. The replay stops if one fails again.",
            destination: Self.link(fingerprint))
    }

    func stopReplay() -> Action {
        Action(target: "d-\(fingerprint)", question: nil) {
            try await store.stopReplay(of: fingerprint) ? "The replay was stopped after its current wave." : nil
        }
    }

    func dropGroup() throws -> Action {
        let (cutoff, limit) = (try cutoff(), FleetOverview.countMax)
        return Action(
            target: "d-\(fingerprint)",
            question: "Remove all jobs with this cause from the failures? They stay in the ledger as discarded. "
                + "Jobs that they block are cancelled.",
            destination: "/failures"
        ) {
            let count = try await store.dropDiscarded(.group(fingerprint), before: cutoff, atMost: limit)
            return "Dropped \(Format.jobs(count))."
                + (count < limit ? "" : " For the rest, drop again or use gaia dead drop.")
        }
    }

    // MARK: Dead-lettered messages

    private func messageCount(_ broker: LastAnswer<BrokerSnapshot>) -> HTML {
        guard let queues = broker.content?.queues, broker.fault == nil else {
            return "<p class='empty'>The broker has not answered.</p>"
        }
        let count = queues.filter { DeadLetters.queues.contains($0.name) }.compactMap(\.ready).reduce(0, +)
        if count == 0 { return "<p class='empty'>There are none.</p>" }
        return "<p>Messages that no worker could run: <b>\(count)</b>. <a href='/messages'>Show them by cause</a></p>"
    }

    /// It does not refresh: while it reads the messages, `gaia dead` cannot see them.
    func messagesPage() async throws -> WebPage {
        let busy = PageError("Somebody else is reading the messages. Try again in a moment.", status: 503)
        guard !dashboard.isReadingMessages.exchange(true, ordering: .relaxed) else { throw busy }
        defer { dashboard.isReadingMessages.store(false, ordering: .relaxed) }
        let content: HTML
        do {
            content = try await DeadLetters.takeTurn(store) { _ in
                try await AMQPSession.withConnection(dashboard.setup.http.amqp) { try await messages($0) }
            }
        } catch is DeadLetters.Busy {
            throw busy
        } catch let error as AMQPError {
            throw PageError("The broker did not answer. Try again soon. \(error)", status: 503)
        }
        return WebPage(
            title: "Messages", menu: "/failures", content: "<header><h1>Dead-lettered messages</h1></header>\(content)")
    }

    private func messages(_ broker: AMQPSession) async throws -> HTML {
        let found = try await DeadLetters(broker, store, atMost: Self.messagesMax, bytesMax: Self.messageBytesMax)
        let table = HTML.table(
            ["Group", "Cause", "Type", "First message", "#Messages"], found.groups, empty: "There are none."
        ) { group in
            let first = group.members[0]
            // A message without a valid type, such as an enqueue request, can contain jobs of any type.
            let isHidden = settings.hides(first.type) || first.identity == nil && !settings.hiddenTypes.isEmpty
            let body = String(decoding: first.delivery.body.prefix(400), as: UTF8.self)
            return [
                "<code>\(group.name)</code>",
                "\(first.reason, max: 100)\(if: !isHidden, "<small>\(first.explanation, max: 400)</small>")",
                "\(first.type, max: 120)",
                isHidden ? .concealed : "\(first.key ?? "no key", max: 120)<small>\(body, max: 300)</small>",
                "\(group.members.count)",
            ]
        }
        return """
            <section>\(table)\(for: found.gaps, { "<p class='hint'>Note: \($0, max: 600).</p>" })<p class='hint'>Publish a group again with
            <code>gaia dead replay GROUP</code>, or delete it with <code>gaia dead drop GROUP</code>.</p></section>
            """
    }
}
