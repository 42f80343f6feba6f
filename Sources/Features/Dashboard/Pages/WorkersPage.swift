import FleetHost
import FleetModel
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore

extension DashboardPages {
    /// The most subsystems or notices that are listed for one worker.
    private static let linesMax = 5
    private static let workerJobsMax = 25

    func workersPage() async -> WebPage {
        let state = await dashboard.watch.use().read()
        let frame = state.frame
        let table = workerTable(frame.workers.filter { matches($0.record.name) }, state, isBrief: false)
        return WebPage(
            title: "Workers", menu: "/workers", refresh: 1, age: frame.ledgerAge ?? state.now,
            content: "\(headingWithFilter("Workers"))<section>\(table)</section>")
    }

    func workerPage() async throws -> WebPage {
        let id = try number("id", 1...Int64.max)
        guard let worker = try await store.workers().first(where: { $0.id == id }) else {
            throw PageError(
                "There is no such worker. A worker has a page until an hour after it has stopped.", status: 404)
        }
        let state = await dashboard.watch.use().read()
        let row = state.frame.workers.first { $0.record.id == id }
        let filter = try operations.filter(["worker": worker.name])
        let running =
            worker.state == "gone"
            ? [] : try await store.runningJobs(of: worker, for: access, atMost: Self.workerJobsMax)
        let latest = try await store.jobs(matching: filter, atMost: Self.workerJobsMax)
        let runningTable = try await jobTable(running, empty: "No running jobs found.")
        let latestTable = try await jobTable(
            latest.jobs.filter { $0.state != JobState.running.rawValue },
            empty: latest.next == nil ? "No jobs found." : "None among the newest jobs.")
        func all(_ state: String) -> HTML {
            "<a href='\(address("/jobs", ["worker": worker.name, "state": state]))'>Show all</a>"
        }
        let slots = HTML.table(
            ["Subsystem", "Slots", "#Waiting", "Notices"], worker.load,
            empty: worker.state == "gone" ? "It has stopped." : "It has not reported yet.",
            bytesMax: 10_000
        ) { load in
            let notices = access.hides(load.name) ? [] : load.notices.prefix(Self.linesMax)
            return [
                .link(toType: load.name), .meter(load.busy, of: load.slots), "\(load.waiting)",
                "\(for: notices, { "<small>\($0.summary, max: 300)</small>" })",
            ]
        }
        let facts: [(name: String, value: String?)] = [
            ("Host", worker.host), ("Process", worker.isRemote ? nil : String(worker.processID)),
            ("Version", worker.version),
            ("Release", worker.release),
            ("Kind", worker.isRemote ? "pull worker" : worker.isRelay ? "intake" : "Swift worker"),
            ("Started", "\(Format.span(worker.now - worker.started)) ago"),
            ("Last report", "\(Format.span(worker.now - worker.reported)) ago"),
            ("Processed/s", Format.rate(worker.rate)),
        ]
        let list: HTML = """
            <dl class='facts'>\(for: facts.filter { $0.value != nil }, { "<dt>\($0.name)</dt><dd>\($0.value ?? "", max: 200)</dd>" })</dl>
            """
        return WebPage(
            title: PrintableText.escaped(worker.name), menu: "/workers", refresh: 3,
            content: """
                <header><h1>\(worker.name, max: 200) \(with: row, Self.badge)</h1></header>
                <div class='columns'><div>\(HTML.section("Worker", list))</div>
                <div>\(HTML.section("Slots", aside: "as of its last report", slots))</div></div>
                \(HTML.section("Running jobs", aside: all("running"), runningTable))
                \(HTML.section("Latest jobs", aside: all(""), latestTable))
                """)
    }

    func workerTable(_ rows: [FleetFrame.WorkerRow], _ state: FleetWatch.State, isBrief: Bool) -> HTML {
        let describers = site.parts.compactMap(\.workerCells)
        return .table(
            ["Worker", "State", "Slots", "Doing"] + (isBrief ? [] : ["#Processed/s", "#Last report", ""]),
            rows.filter { !$0.record.isRelay },
            empty: state.snapshot.ledger.content == nil
                ? "The database has not answered yet." : "No workers found.",
            bytesMax: isBrief ? 3_000 : 60_000
        ) { row in
            let worker = row.record
            let own = state.snapshot.ledger.content.flatMap { ledger in
                describers.compactMap { $0(context, worker, ledger, isBrief) }.first
            }
            let release = worker.release.map { " · release \($0)" } ?? ""
            let place: HTML = "<small>\(worker.host, max: 100) · \(worker.version, max: 60)\(release, max: 120)</small>"
            let cells: [HTML] = [
                "<a href='\(address("/worker", ["id": String(worker.id)]))'><b>\(worker.name, max: 120)</b></a>\(if: !isBrief, place)",
                Self.badge(row),
                row.isGone ? "" : .meter(worker.busy, of: worker.slots),
                row.isGone ? "" : work(of: row, own?.work, isBrief),
            ]
            let details: [HTML] = [
                "\(Format.rate(worker.rate))", "\(Format.span(worker.now - worker.reported)) ago",
                own?.buttons ?? "",
            ]
            return isBrief ? cells : cells + details
        }
    }

    private static func badge(_ row: FleetFrame.WorkerRow) -> HTML {
        switch row.word {
        case "silent", "lost": .badge(row.word, .bad)
        case "waiting", "draining": .badge(row.word, .warning)
        default: .badge(row.word, row.isGone ? .note : .good)
        }
    }

    /// - Parameter jobs: what a feature knows about its jobs.
    private func work(of row: FleetFrame.WorkerRow, _ jobs: HTML?, _ isBrief: Bool) -> HTML {
        let busy = row.record.load.filter { $0.busy > 0 }.map { "\($0.busy) × \($0.name)" }
        let counts: HTML = "\(busy.isEmpty ? "idle" : busy.joined(separator: ", "), max: 200)"
        // A notice can name a host.
        let notices: [String] = row.notices.filter { !access.hides($0.subsystem) }.map { "\($0.subsystem): \($0.text)" }
        let notes = isBrief ? [] : ["serves " + row.record.subsystems.joined(separator: ", ")] + notices
        return "\(jobs ?? counts)\(for: notes.prefix(Self.linesMax), { "<small>\($0, max: 300)</small>" })"
    }
}
