import Logging

/// One line of a job's log. See ``JobContext/logger``.
public struct JobLogLine: Sendable, Equatable {
    /// How serious a line is, or which output of a program it is from.
    public enum Level: String, Sendable, CaseIterable {
        /// What a handler says. Lines of all levels are stored.
        case debug, info, warning, error
        /// What a program has written.
        case stdout, stderr
    }

    /// Its position in its attempt, from 1. A gap in the numbers means that lines were left out.
    public let number: Int
    /// How serious it is.
    public let level: Level
    /// At most 2,000 bytes. A text that was cut ends in `…`.
    public let text: String
    /// Milliseconds since 1970.
    package let time: Int64
}

/// The lines of one attempt that are not in the ledger yet. It keeps the start and the end of the attempt, as the ledger does.
///
/// ```
///  context.logger, a program's output ──▶ AttemptLog ── each second, and before the outcome ──▶ gaia.job_log
/// ```
package struct AttemptLog: Sendable {
    /// Lets its caller change the log of an attempt, under a lock.
    package typealias Access = @Sendable ((inout AttemptLog) -> Void) -> Void

    package static let lineBytesMax = 2_000
    /// An attempt keeps this many of its first lines, and of its last lines.
    package static let firstLines = 200, lastLines = 300
    /// All earlier attempts of a job together keep this many.
    package static let earlierFirstLines = 500, earlierLastLines = 1_000

    private var lines: [JobLogLine] = []
    private var count: Int

    /// - Parameter count: how many lines the attempt has had before.
    package init(after count: Int = 0) { self.count = count }

    package var isEmpty: Bool { lines.isEmpty }

    package var unwritten: [JobLogLine] { lines.filter(isKept) }

    package mutating func append(_ text: String, level: JobLogLine.Level) {
        count += 1
        lines.append(JobLogLine(number: count, level: level, text: Self.stored(text), time: WallClock.milliseconds))
        // Not after each line, because that would move all the others each time.
        if lines.count > Self.firstLines + 2 * Self.lastLines { lines = unwritten }
    }

    /// Appends many lines, and asks only for the texts of those that it keeps.
    package mutating func append(count added: Int, level: JobLogLine.Level, text: (_ index: Int) -> String) {
        let first = min(added, max(0, Self.firstLines - count))
        let last = max(first, added - Self.lastLines)
        for index in 0..<first { append(text(index), level: level) }
        count += last - first
        for index in last..<added { append(text(index), level: level) }
    }

    /// The ledger has the lines up to this one, or does not want them.
    package mutating func forget(through number: Int) { lines.removeAll { $0.number <= number } }

    private func isKept(_ line: JobLogLine) -> Bool {
        line.number <= Self.firstLines || line.number > count - Self.lastLines
    }

    private static func stored(_ text: String) -> String {
        let text = text.repaired(lengthMax: lineBytesMax + 1)
        if text.utf8.count <= lineBytesMax { return text }
        var end = text.utf8.index(text.startIndex, offsetBy: lineBytesMax - "…".utf8.count)
        while UTF8.isContinuation(text.utf8[end]) { end = text.utf8.index(before: end) }
        return String(decoding: text.utf8[..<end], as: UTF8.self) + "…"
    }
}

/// The backend of ``JobContext/logger``.
struct JobLogHandler: LogHandler {
    let withLog: AttemptLog.Access
    var logLevel = Logger.Level.debug
    var metadata: Logger.Metadata = [:]
    var metadataProvider: Logger.MetadataProvider?

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { metadata[key] }
        set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
        var fields = metadata
        // Metadata of a single line overrides metadata of the logger.
        for more in [metadataProvider?.get(), event.metadata] {
            if let more { fields.merge(more) { $1 } }
        }
        if let error = event.error { fields["error"] = .string(error.explanation) }
        var text = event.message.description
        for (name, value) in fields.sorted(by: { $0.key < $1.key }) { text += " \(name)=\(value)" }
        // A job's log has the same four levels for handlers in all languages.
        let level: JobLogLine.Level =
            switch event.level {
            case .trace, .debug: .debug
            case .info, .notice: .info
            case .warning: .warning
            case .error, .critical: .error
            }
        withLog { $0.append(text, level: level) }
    }
}
