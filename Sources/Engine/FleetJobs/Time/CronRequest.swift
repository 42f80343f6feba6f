/// When a schedule is due: the member `cron` of a ``JobDocument``.
///
/// ```json
/// {"every": "30 7 * * mon-fri", "zone": "Europe/Berlin", "catch_up": "last", "overlap": "allow"}
/// ```
///
/// `every` is required and has a ``CronExpression``. The default `zone` is UTC; the example shows the other defaults.
package struct CronRequest: Sendable, Equatable {
    /// The minutes at which the schedule is due, in local time.
    package let expression: CronExpression
    /// A time zone that the database knows. It is checked when the schedule is stored.
    package let zone: String
    /// What to do about missed runs.
    package let catchUp: CronCatchUp
    /// What to do while an earlier run has not ended.
    package let overlap: CronOverlap

    /// The longest name of a schedule. It is limited because the keys of the schedule's jobs contain it.
    package static let nameBytesMax = 100
    /// The longest name of a time zone.
    package static let zoneBytesMax = 100
    /// The longest cron expression.
    package static let expressionBytesMax = 500

    /// Describes when a schedule is due. The zone is a name such as `Europe/Berlin`.
    package init(
        expression: CronExpression, zone: String = "UTC", catchUp: CronCatchUp = .last, overlap: CronOverlap = .allow
    ) {
        self.expression = expression
        self.zone = zone
        self.catchUp = catchUp
        self.overlap = overlap
    }

    /// - Parameter text: the text of a ``RawJSON``.
    init(compact text: Substring.UTF8View) throws(InvalidJobDocument) {
        let fields = try DocumentFields(
            text, of: "'cron'", known: ["every", "zone", "catch_up", "overlap"], otherwise: "'cron' must be an object")
        guard let every = try fields.string("every") else {
            throw InvalidJobDocument("'every' is missing in 'cron'; it has five fields, such as '30 7 * * mon-fri'")
        }
        guard every.utf8.count <= Self.expressionBytesMax else {
            throw InvalidJobDocument(
                "'every' has \(every.utf8.count) bytes; at most \(Self.expressionBytesMax) are allowed")
        }
        do {
            expression = try CronExpression(every)
        } catch {
            throw InvalidJobDocument("'every': \(error)")
        }
        zone = try fields.string("zone") ?? "UTC"
        guard !zone.isEmpty, zone.utf8.count <= Self.zoneBytesMax, !zone.utf8.contains(where: { $0 < 0x20 }) else {
            throw InvalidJobDocument("'zone' must name a time zone, such as UTC or Europe/Berlin")
        }
        catchUp = try Self.choice("catch_up", in: fields) ?? .last
        overlap = try Self.choice("overlap", in: fields) ?? .allow
    }

    private static func choice<Choice: RawRepresentable<String> & CaseIterable>(
        _ name: String, in fields: DocumentFields
    ) throws(InvalidJobDocument) -> Choice? {
        guard let word = try fields.string(name) else { return nil }
        guard let choice = Choice(rawValue: word) else {
            let words = Choice.allCases.map(\.rawValue).joined(separator: ", ")
            throw InvalidJobDocument("'\(name)' must be one of \(words)")
        }
        return choice
    }
}

/// What a tick does while an earlier run of its schedule has not ended.
public enum CronOverlap: String, Sendable, CaseIterable {
    /// It creates its job anyway.
    case allow
    /// It is skipped.
    case skip
    /// It creates its job when the earlier one has ended.
    case wait
}

/// What to do about runs that were missed while no dispatcher was running, or while the schedule was paused.
public enum CronCatchUp: String, Sendable, CaseIterable {
    /// Skip them.
    case skip
    /// Run the last one.
    case last
    /// Run all of them.
    case all
}
