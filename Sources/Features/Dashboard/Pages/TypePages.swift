import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore

/// Subsystems and types, and their pauses.
extension DashboardPages {
    func typesPage() async throws -> WebPage {
        let (types, pauses) = try await (store.jobTypes(), store.pauses())
        let subsystems = try await store.knownTypes().subsystems.sorted().filter { matches($0) }
        let takers = try await dashboard.servers.parts.takers(store)
        let paused = Set(pauses.map(\.scope))
        func name(_ name: String) -> HTML {
            "\(HTML.link(toType: name)) \(if: paused.contains(name), .badge("paused", .note))"
        }
        let pauseTable = HTML.table(
            ["Paused", "Reason", "#Since", ""], pauses, empty: "Nothing is paused.", bytesMax: 10_000
        ) {
            [
                "<b>\(Pauses.text($0.scope), max: 120)</b>", "\($0.reason, max: 300)", .time($0.since),
                pauseButton($0.scope, paused),
            ]
        }
        let subsystemTable = HTML.table(
            ["Subsystem", "Served by", ""], subsystems, empty: "No subsystems found.", bytesMax: 15_000
        ) {
            [name($0), "\(takers[$0] ?? "Swift workers")", pauseButton($0, paused)]
        }
        let (day, dayBefore) = try await (
            store.historyTotals(over: .day), store.historyTotals(over: .day, previous: true)
        )
        let records = Dictionary(types.map { ($0.type.name, $0) }) { $1 }
        let sums = Dictionary(day.types.map { ($0.type, $0) }) { $1 }
        let earlier = Dictionary(dayBefore.types.map { ($0.type, $0) }) { $1 }
        // Many built-in types are never used, and must not bury the others.
        let names = Set(records.keys).union(sums.keys).filter(matches).sorted()
        let usedFirst = names.filter { sums[$0] != nil } + names.filter { sums[$0] == nil }
        let typeTable = HTML.table(
            ["Type", "#Succeeded", "#Discarded", "#Mean wait", "#Mean run", ""],
            usedFirst, empty: "No types found.", bytesMax: 42_000
        ) { type in
            let enqueue: HTML = "<a class='button' href='\(address("/enqueue", ["type": type]))'>Enqueue</a>"
            let about: HTML? = records[type].map {
                """
                <small>\($0.summary, max: 240)</small>\
                <small>Attempts: \($0.attemptsMax) · Time limit: \($0.timeout?.text ?? "none while it reports progress")</small>
                """
            }
            return [
                "\(name(type))\(about ?? "")", "\(sums[type]?.outcomes.succeeded ?? 0)",
                "\(sums[type]?.outcomes.discarded ?? 0)", "\(Format.time(sums[type]?.meanWait))",
                "\(Format.time(sums[type]?.meanRun))\(Self.change(sums[type], earlier[type]))",
                "\(if: isOperator && !access.internalTypes.contains(type), enqueue)\(pauseButton(type, paused))",
            ]
        }
        let hint: HTML = """
            <p class='hint'>The numbers are of the last 24 hours, compared with the day before. Types with jobs in that time \
            come first. A type appears here when a worker has reported it, or one of its jobs has ended.</p>\(if: !day.isComplete, Self.historyGap)
            """
        let pauseAll: HTML =
            paused.contains(Pauses.fleet) ? "" : button("Pause the fleet", "pause", ["scope": Pauses.fleet])
        return WebPage(
            title: "Types", menu: "/types", refresh: 5,
            content: """
                \(headingWithFilter("Types and subsystems"))\(HTML.section("Pauses", aside: pauseAll, pauseTable))
                \(HTML.section("Types", "\(typeTable)\(hint)"))\(HTML.section("Subsystems", subsystemTable))
                """)
    }

    private static func change(_ now: HistoryTotals.OfType?, _ before: HistoryTotals.OfType?) -> HTML {
        guard let now, let before, min(now.outcomes.ended, before.outcomes.ended) >= DurationChange.countMin,
            let change = DurationChange(now.meanRun, before.meanRun), !change.isSmall
        else { return "" }
        return "<small>\(HTML.badge(change.text, change.tone))</small>"
    }

    // MARK: Pauses

    func pauseButton(_ scope: String, _ paused: Set<String>) -> HTML {
        paused.contains(scope)
            ? button("Resume", "resume", ["scope": scope]) : button("Pause", "pause", ["scope": scope])
    }

    func pause() -> Action {
        // The id of a user stays out of the ledger.
        Action(
            Pause(self["scope"], reason: "by \(user.name)"), in: operations,
            question: self["scope"] == Pauses.fleet ? "Pause everything? No job starts until you resume." : nil)
    }
}
