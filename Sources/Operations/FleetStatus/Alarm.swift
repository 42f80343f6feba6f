/// A problem in one sentence, and how to fix it.
package struct Alarm: Sendable, Equatable {
    /// In descending order of severity.
    package enum Level: String, Sendable, CaseIterable {
        /// Jobs are stuck, or the displayed data is out of date.
        case bad
        /// The fleet works, but somebody should look at this.
        case warning
        /// An operator did this on purpose, such as a pause.
        case note
    }

    /// The page that shows more, or has the button that helps.
    package struct Link: Sendable, Equatable {
        package let title, path: String
        package let query: [String: String]

        package init(_ title: String, _ path: String, _ query: [String: String] = [:]) {
            (self.title, self.path, self.query) = (title, path, query)
        }

        package static let workers = Link("Show workers", "/workers")
        package static let checks = Link("Show the checks of the deployment", "/problems")
        static let messages = Link("Show the messages", "/messages")
        static let scheduled = Link("Show scheduled jobs", "/jobs", ["state": "scheduled"])
        static func job(_ identity: String) -> Link { Link("Show the job", "/job", ["id": identity]) }
    }

    package var level: Level
    package var text: String
    /// What to do, in words. It can be empty.
    package var advice: String
    /// Terminals show the command, and pages the link.
    package var command: String
    /// Whether the command fixes the problem, and does not only show more about it.
    var isFix = false
    package var link: Link
    /// If it is set, `gaia doctor` reports the alarm as this fault, in this place.
    package var fault: Fault?
    package var place: String
    /// How many jobs it is about. Within a level, larger alarms come first.
    var size = 0
    /// Set if it waits for a person's decision. Such alarms come before all others. The list can lack some decisions.
    package var decisions: [Decision]?
    /// Set if there can be several alarms of its kind.
    package var summary: Summary?
    /// Set if a part of the text comes from the jobs of some types or subsystems, such as a host.
    package var content: Content?

    package struct Content: Sendable, Equatable {
        let types: [String]
        let textWithout: String
        /// Whether the alarm can quote a payload or a free text of a job, which viewers do not see.
        let isQuote: Bool

        package init(types: [String], textWithout: String, isQuote: Bool = false) {
            (self.types, self.textWithout, self.isQuote) = (types, textWithout, isQuote)
        }
    }

    /// How alarms that say the same about different things become one, as in "Jobs of 2 types were discarded: a (7), b (1)."
    package struct Summary: Sendable, Equatable {
        /// The start of the sentence, with `#` for the number of alarms.
        let heading: String
        /// The alarm's entry in the list, and an addition to it that comes from its ``Alarm/content``.
        let item: String
        var detail = ""
        /// Alarms are merged if they have the same level, advice, heading and kind.
        var kind = ""
        /// For all of them. The default is that of the largest alarm.
        var command: String?
        var link: Link?

        package init(_ heading: String, _ item: String, command: String? = nil, link: Link? = nil) {
            (self.heading, self.item, self.command, self.link) = (heading, item, command, link)
        }
    }

    package init(
        _ level: Level, _ text: String, _ advice: String = "", command: String = "", link: Link, fault: Fault? = nil,
        place: String = "fleet", size: Int = 0, summary: Summary? = nil, decisions: [Decision]? = nil
    ) {
        (self.level, self.text, self.advice, self.command, self.link) = (level, text, advice, command, link)
        (self.fault, self.place, self.size, self.summary, self.decisions) = (fault, place, size, summary, decisions)
    }

    /// For a terminal.
    package var remedy: String { Remedy(advice, command: command).description }

    /// The text for a reader from whom some types are hidden.
    package func text(hiding isHidden: (String) -> Bool, quotes hidesQuotes: (String) -> Bool = { _ in false })
        -> String
    {
        guard let content, content.types.contains(where: { isHidden($0) || content.isQuote && hidesQuotes($0) }) else {
            return text
        }
        return content.textWithout
    }
}

extension [Alarm] {
    /// What needs a decision first, then the most severe, then the largest.
    package var ordered: [Alarm] {
        let byLevel = Alarm.Level.allCases.flatMap { level in
            filter { $0.level == level && $0.decisions == nil }.sorted { $0.size > $1.size }
        }
        return filter { $0.decisions != nil } + byLevel
    }

    /// One alarm for each kind of problem, and one for all that the start of the same process fixes.
    var merged: [Alarm] {
        var (groups, places): ([[Alarm]], [[String]: Int]) = ([], [:])
        for alarm in self {
            var key = ["\(groups.count)"]
            if alarm.level == .bad, alarm.isFix {
                key = [alarm.command]
            } else if let summary = alarm.summary {
                key = [alarm.level.rawValue, alarm.advice, summary.heading, summary.kind]
            }
            if let place = places[key] {
                groups[place].append(alarm)
            } else {
                places[key] = groups.count
                groups.append([alarm])
            }
        }
        return groups.map(\.asOne)
    }

    private var asOne: Alarm {
        var alarm = self[0]
        if count == 1 { return alarm }
        alarm.text = sentences(withDetails: true)
        alarm.content = .init(
            types: flatMap { $0.content?.types ?? [] }, textWithout: sentences(withDetails: false),
            isQuote: contains { $0.content?.isQuote == true })
        alarm.size = map(\.size).max() ?? 0
        if alarm.decisions != nil { alarm.decisions = flatMap { $0.decisions ?? [] } }
        alarm.command = alarm.summary?.command ?? alarm.command
        alarm.link = alarm.summary?.link ?? alarm.link
        return alarm
    }

    /// One sentence for the alarms with the same heading, and their own for the others.
    private func sentences(withDetails: Bool) -> String {
        var (rest, sentences): ([Alarm], [String]) = (self, [])
        while !rest.isEmpty {
            let first = rest.removeFirst()
            let others = rest.filter { first.summary != nil && $0.summary?.heading == first.summary?.heading }
            guard let heading = first.summary?.heading, !others.isEmpty else {
                sentences.append(first.text(hiding: { _ in !withDetails }))
                continue
            }
            rest.removeAll { $0.summary?.heading == heading }
            let items = ([first] + others).compactMap(\.summary).map { $0.item + (withDetails ? $0.detail : "") }
            let start = heading.replacing("#", with: Format.count(items.count), maxReplacements: 1)
            sentences.append("\(start): \(Format.list(inOrder: items, atMost: Thresholds.mergedMax)).")
        }
        return sentences.joined(separator: " ")
    }
}
