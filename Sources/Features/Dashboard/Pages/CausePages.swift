import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore

/// The discarded jobs by cause.
extension DashboardPages {
    private static let groupsMax = 15
    private static let subgroupsMax = 3
    private static let jobsMax = 20

    private static func link(_ group: String) -> String { address("/failure", ["group": group]) }
    private var offset: Int { get throws { try number("offset", 0...ListFailures.offsetMax) ?? 0 } }

    func failuresPage() async throws -> WebPage {
        async let watched = dashboard.watch.use().read()
        let type = self["type"]
        guard type.isEmpty || (try? JobType(validating: type)) != nil else {
            throw PageError("'type' must be the whole name of a type, such as api.request.v1.")
        }
        let groups = try await store.discardedGroups(
            of: type.isEmpty ? nil : type, offset: offset, atMost: Self.groupsMax + 1, subgroupsMax: Self.subgroupsMax)
        let table = try table(of: groups, title: "Cause", "/failures", ["type": type]) { group in
            """
            <a href='\(Self.link(group.name))'>\(Self.code(group))</a> <span class='hint'>\(origin(group))</span>\
            \(reasons(group))
            """
        }
        let aside: HTML = type.isEmpty ? "The largest first" : "Only \(type) · <a href='/failures'>All types</a>"
        let (actions, state) = (try await bulkActions(), await watched)
        let waiting = alarms(state.frame.alarms.filter { $0.decisions != nil }, atMost: 0)
        let messages = messageCount(state.snapshot.broker)
        return WebPage(
            title: "Failures", menu: "/failures", refresh: 2,
            content: """
                <header><h1>Failures</h1></header>\(HTML.section("Discarded jobs by cause", aside: aside, table))
                \(actions)\(waiting)\(HTML.section("Dead-lettered messages", messages))
                """)
    }

    func failurePage() async throws -> WebPage {
        guard let name = DiscardedGroup.name(in: self["group"], after: "") else {
            throw PageError("There is no such cause. Choose one under Failures.", status: 404)
        }
        let actions: HTML =
            "\(try await bulkActions())\(activity(try await store.actions(on: "d-\(name)", atMost: Self.jobsMax)))"
        guard let group = try await store.discardedGroup(name) else {
            return WebPage(
                title: "Cause", menu: "/failures", refresh: 2,
                content: """
                    <header><h1>Cause</h1></header><section><p class='empty'>No discarded jobs have this cause now.</p></section>\(actions)
                    """)
        }
        let subgroups = try await store.discardedGroups(of: name, offset: offset, atMost: Self.groupsMax + 1)
        let similar = try table(of: subgroups, title: "Latest message", "/failure", ["group": name]) {
            "<a href='\(Self.link($0.name))'>\(message($0, max: 300))</a>"
        }
        let jobs = HTML.table(
            ["Job", "Error", "Worker", "#Attempt", "#Discarded"],
            try await store.discardedJobs(.group(name), atMost: Self.jobsMax, withPayloads: false), bytesMax: 20_000
        ) {
            [
                .link(to: $0.identity), content($0.message, of: $0.type, max: 160), "\($0.worker, max: 100)",
                "\($0.attempt)", .time($0.at),
            ]
        }
        let hasOthers = try !group.isSubgroup && offset + subgroups.count > 1
        let whole: HTML = " · <a href='\(Self.link(group.cause))'>All messages of this cause</a>"
        let search: HTML = "<a href='\(address("/jobs", ["cause": name]))'>Search these jobs</a>"
        return WebPage(
            title: "Cause", menu: "/failures", refresh: 2,
            content: """
                <header><h1>\(Self.code(group)) <span class='hint'>\(origin(group))</span></h1>
                <div>\(bulkButton("Drop all", .drop, ["cause": name]))\(bulkButton("Retry", .retry, ["cause": name], isPrimary: true))</div></header>
                <p id='explanation'>\(hasOthers ? "The latest message: " : "")\(content(group.message, of: group.type, max: 1_500))<small>\(Format.jobs(group.count)) ·
                \(group.kind, max: 20) · first \(HTML.time(group.first)) · last \(HTML.time(group.last)) ·
                <code>d-\(name)</code>\(if: group.isSubgroup, whole)</small></p>
                \(if: hasOthers, .section("Similar messages", similar))\(HTML.section("Oldest jobs", aside: search, jobs))\(actions)
                """)
    }

    /// - Parameter groups: one more than a page has, if there is a next page.
    private func table(
        of groups: [DiscardedGroup], title: String, _ path: String, _ query: [String: String],
        name: (DiscardedGroup) -> HTML
    ) throws -> HTML {
        let offset = try offset
        let table = HTML.table(
            [title, "#Jobs", "#Last hour", "Last 24 hours", "#Last", ""], Array(groups.prefix(Self.groupsMax)),
            empty: offset > 0 ? "There are no more." : "There are no discarded jobs."
        ) {
            [
                name($0), "\($0.count)", "\($0.lastHour)", Self.trend($0.trend), .time($0.last),
                bulkButton("Retry", .retry, ["cause": $0.name]),
            ]
        }
        func page(_ title: String, _ offset: Int) -> HTML {
            "<a class='button' href='\(address(path, query.merging(["offset": String(offset)]) { $1 }))'>\(title)</a>"
        }
        let hasNext = groups.count > Self.groupsMax && offset + Self.groupsMax <= ListFailures.offsetMax
        let pages: HTML = """
            <div class='controls'>\(if: offset > 0, page("Previous page", max(0, offset - Self.groupsMax)))\
            \(if: hasNext, page("Next page", offset + Self.groupsMax))</div>
            """
        return "\(table)\(if: offset > 0 || hasNext, pages)"
    }

    static func code(_ group: DiscardedGroup) -> HTML {
        "\(group.code.isEmpty ? "no code" : group.code, max: 100)"
    }

    func origin(_ group: DiscardedGroup) -> HTML {
        "\(group.type, max: 120)\(if: !group.host.isEmpty && !access.hides(group.type), " · \(group.host, max: 100)")"
    }

    private func message(_ group: DiscardedGroup, max: Int) -> HTML {
        content(group.message.isEmpty ? "no message" : group.message, of: group.type, max: max)
    }

    /// The latest message of a cause, or its largest subgroups.
    private func reasons(_ group: DiscardedGroup) -> HTML {
        guard group.subgroups.count > 1 else { return "<small>\(message(group, max: 240))</small>" }
        let rest = group.count - group.subgroups.map(\.count).reduce(0, +)
        return """
            \(for: group.subgroups, { "<small><a href='\(Self.link($0.name))'>\(Format.jobs($0.count))</a>: \(message($0, max: 200))</small>" })\
            \(if: rest > 0, "<small><a href='\(Self.link(group.name))'>\(Format.jobs(rest)) with other messages</a></small>")
            """
    }

    /// A bar for each hour.
    private static func trend(_ hours: [Int]) -> HTML {
        let peak = hours.max() ?? 0
        let bars = hours.enumerated().filter { $0.element > 0 }.map { hour, jobs -> String in
            let height: Int = max(2, 20 * jobs / peak)
            return "M\(4 * hour) 20h3v-\(height)h-3z"
        }
        return """
            <svg class='trend' width='96' height='21' role='img' aria-label='\(Format.jobs(hours.reduce(0, +))), at most \(peak) in one hour'>\
            <path d='M0 20h96v1H0z\(bars.joined())'/></svg>
            """
    }

    private func messageCount(_ broker: LastAnswer<BrokerSnapshot>) -> HTML {
        guard let queues = broker.content?.queues, broker.fault == nil else {
            return "<p class='empty'>The broker has not answered.</p>"
        }
        let count = queues.filter { DeadLetters.queues.contains($0.name) }.compactMap(\.ready).reduce(0, +)
        if count == 0 { return "<p class='empty'>There are none.</p>" }
        return "<p>Messages that no worker could run: <b>\(count)</b>. <a href='/messages'>Show them by cause</a></p>"
    }
}
