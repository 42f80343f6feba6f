import FoundationEssentials

// Turns the rows of DataShop and ASSISTments into events.
extension EventLog {
    /// The first column identifies the layout. The others are required too.
    private static let layouts: [(Layout, [String])] = [
        (.dataShop, ["Anon Student Id", "Time", "Problem Name", "Outcome"]),
        (.assistments2012, ["problem_log_id", "user_id", "problem_id", "correct", "start_time"]),
        (.assistments2009, ["order_id", "user_id", "problem_id", "correct", "ms_first_response"]),
        (.assistments2017, ["problemId", "endTime", "correct"]),
    ]

    mutating func readTable(_ table: DelimitedText, _ progress: (Int) -> Void) throws {
        guard let (layout, columns) = Self.layouts.first(where: { table.has($0.1[0]) }) else {
            throw table.problem(
                "the layout is unknown; use JSON Lines of events, or a table with one of these columns: "
                    + Self.layouts.map { "'\($0.1[0])' (\($0.0.rawValue))" }.joined(separator: ", "))
        }
        for case let column? in columns.map(Optional.some) + [labelColumn] where !table.has(column) {
            throw table.problem("the file looks like \(layout.rawValue), but has no column '\(column)'")
        }
        self.layout = layout
        let levels = table.headings.filter { $0.hasPrefix("Level") }
        // DataShop adds these two models to each data set. They say nothing about skills.
        let skill = table.headings.first {
            ($0.hasPrefix("KC (") || $0.hasPrefix("KC(")) && !$0.hasSuffix("(Single-KC)")
                && !$0.hasSuffix("(Unique-step)")
        }
        var (seen, rows) = (Set<String>(), 0)
        while try table.advance() {
            rows += 1
            if rows % 1_000 == 0 { progress(table.position) }
            // A row is repeated for each of its skills or samples.
            let id = table["Transaction Id"] ?? table["problem_log_id"] ?? table["order_id"]
            guard id.map({ seen.insert($0).inserted }) ?? true, table["Student Response Subtype"] != "tutor-performed"
            else {
                skipped += 1
                continue
            }
            let actions =
                switch layout {
                case .dataShop: [try table.transaction(levels: levels)]
                case .assistments2017: [try table.action()]
                default: try table.problemActions(hasTimes: layout == .assistments2012)
                }
            for action in actions {
                var event = LabelledEvent(action, label: Self.label(table[labelColumn]))
                event.skill = table[skill] ?? table["skill_id"] ?? table["skill"]
                event.visit = layout == .dataShop ? table["Problem View"] : id ?? table["assignmentId"]
                try add(event)
            }
        }
        if layout == .assistments2009 { inventTimes() }
    }

    /// Each assignment of a class gets a day of its own. All learners begin together and work without a break.
    private mutating func inventTimes() {
        events.sort { $0.event.at < $1.event.at }
        var days: [[String]: Int] = [:]
        var clocks: [[String?]: Milliseconds] = [:]
        for index in events.indices {
            let event = events[index].event
            let assignment = [event.classID, event.session ?? ""]
            let day = days[assignment] ?? days.count + 1
            let key = [event.classID, event.session, event.learner]
            let now = (clocks[key] ?? Milliseconds(day) * 86_400_000) + Milliseconds(event.durationMs ?? 10_000)
            (days[assignment], clocks[key], events[index].event.at) = (day, now, Date(milliseconds: now))
        }
    }
}

extension DelimitedText {
    /// Some rows count thousands of attempts.
    private static let repeatsMax = 20.0

    fileprivate func transaction(levels: [String]) throws -> LearnerEvent {
        let kind: LearnerEvent.Kind =
            switch self["Outcome"]?.uppercased() ?? "" {
            case "CORRECT", "OK": .correct
            case "INCORRECT", "ERROR", "BUG": .error
            case let outcome: outcome.contains("HINT") ? .hint : .attempt
            }
        var event = try LearnerEvent(
            kind, id: "", at: time("Time"), classID: "\(self["School"] ?? "")/\(self["Class"] ?? "")",
            learner: required("Anon Student Id"), lesson: levels.compactMap { self[$0] }.joined(separator: "/"),
            item: "\(required("Problem Name"))/\(self["Step Name"] ?? "")")
        (event.answer, event.durationMs) = (self["Input"], try duration("Duration (sec)", unitMs: 1_000))
        return event
    }

    fileprivate func action() throws -> LearnerEvent {
        var event = try LearnerEvent(
            number("hint", or: 0) > 0 ? .hint : number("correct") >= 1 ? .correct : .error, id: "",
            at: Date(timeIntervalSince1970: number("endTime")), classID: self["MiddleSchoolId"] ?? "",
            learner: self["ITEST_id"] ?? required("studentId"), lesson: "", item: required("problemId"))
        event.durationMs = try duration("timeTaken", unitMs: 1_000)
        return event
    }

    /// A row has only the counts of a problem's attempts and hints, so their order and times are a guess.
    ///
    /// - Parameter hasTimes: if false, the time of the events only gives their order.
    fileprivate func problemActions(hasTimes: Bool) throws -> [LearnerEvent] {
        func count(_ column: String) throws -> Int { Int(min(max(0, try number(column, or: 0)), Self.repeatsMax)) }
        var kinds: [LearnerEvent.Kind] = [.correct]
        if try number("correct") < 1 {
            let attempts = try count("attempt_count")
            let hints = [LearnerEvent.Kind](repeating: .hint, count: try count("hint_count"))
            let errors = [LearnerEvent.Kind](repeating: .error, count: max(attempts - 1, hints.isEmpty ? 1 : 0))
            kinds = self["first_action"] == "1" ? hints + errors : errors + hints
            if attempts > errors.count { kinds.append(.correct) }
        }
        let firstMs = try duration("ms_first_response", unitMs: 1)
        let first =
            try hasTimes
            ? time("start_time") + Double(firstMs ?? 0) / 1_000 : Date(timeIntervalSince1970: number("order_id"))
        let rest = hasTimes && self["end_time"] != nil ? max(0, try time("end_time").timeIntervalSince(first)) : 0
        let pause = rest / Double(max(1, kinds.count - 1))
        return try kinds.enumerated().map { index, kind in
            var event = try LearnerEvent(
                kind, id: "", at: first + pause * Double(index), classID: self["student_class_id"] ?? "",
                learner: required("user_id"), lesson: "", item: required("problem_id"))
            (event.session, event.durationMs) = (self["assignment_id"], index == 0 ? firstMs : nil)
            return event
        }
    }

    /// Nil for times that cannot be right, such as negative ones.
    private func duration(_ column: String, unitMs: Double) throws -> Int? {
        let milliseconds = Int(try number(column, or: 0) * unitMs)
        return (1...LearnerEvent.durationMsMax).contains(milliseconds) ? milliseconds : nil
    }
}
