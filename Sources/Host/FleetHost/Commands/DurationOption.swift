import ArgumentParser
import FleetModel

/// Options that take a duration with a unit: `500ms`, `30s`, `5m`, `12h` or `30d`.
///
///     @Option(duration: "How long to wait.", in: .seconds(1) ... .seconds(60)) var timeout: Duration = .seconds(30)
///     @Option(name: .customLong("for"), duration: "How long it lasts.") var length: Duration?
extension Option {
    package init(
        wrappedValue: Duration, name: NameSpecification = .long, duration help: String,
        in range: ClosedRange<Duration> = Duration.ofOptions
    ) where Value == Duration {
        self.init(
            wrappedValue: wrappedValue, name: name,
            help: ArgumentHelp("\(help) (default: \(Backoff.text(wrappedValue)))", valueName: "duration"),
            transform: { try Duration(argument: $0, in: range) })
    }

    package init(
        name: NameSpecification = .long, duration help: String, in range: ClosedRange<Duration> = Duration.ofOptions
    ) where Value == Duration {
        self.init(
            name: name, help: ArgumentHelp(help, valueName: "duration"),
            transform: { try Duration(argument: $0, in: range) })
    }

    package init(
        name: NameSpecification = .long, duration help: String, in range: ClosedRange<Duration> = Duration.ofOptions
    ) where Value == Duration? {
        self.init(
            name: name, help: ArgumentHelp(help, valueName: "duration"),
            transform: { text -> Duration in try Duration(argument: text, in: range) })
    }
}

extension Duration {
    /// What an option accepts unless it says otherwise: more than nothing, and at most ten years.
    package static let ofOptions = Duration.milliseconds(1)...Duration.seconds(3_650 * 86_400)

    /// - Throws: `ValidationError`, which says what to write.
    package init(argument text: String, in range: ClosedRange<Duration> = Duration.ofOptions) throws {
        guard let duration = Backoff.duration(text) else {
            let example = UInt32(text).map { "\($0)s or \($0)m" } ?? "30s or 5m"
            throw ValidationError("write a whole number with a unit (ms, s, m, h or d), such as \(example).")
        }
        guard range.contains(duration) else {
            throw ValidationError("use \(Backoff.text(range.lowerBound)) to \(Backoff.text(range.upperBound)).")
        }
        self = duration
    }
}
