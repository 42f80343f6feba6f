import FleetModel
import Logging
import PortableC

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Writes log lines as text for people, or as one JSON object per line for programs.
///
/// ```
///  2026-11-30T19:02:01.123Z notice discarded: api/order-17 after attempt 3: api.status-404
///  {"time":"2026-11-30T19:02:01.123Z","level":"notice","message":"discarded: …","job":"api/order-17","attempt":"3",…}
/// ```
///
/// Lines about a job have the fields `job` (subsystem and key), `attempt` and `trace_id`. Log lines of handlers get them
/// automatically, from ``jobMetadata``. The text format omits `job` and `attempt`, because the message already names the job.
package struct FleetLogHandler: LogHandler {
    package enum Format: String, Sendable, CaseIterable {
        case text, json
    }

    package var logLevel = Logger.Level.info
    package var metadata: Logger.Metadata = [:]
    package var metadataProvider: Logger.MetadataProvider? = FleetLogHandler.jobMetadata
    private let label: String
    private let format: Format
    private let write: @Sendable (String) -> Void

    /// - Parameter write: writes a line, which includes the line break. The default is standard error.
    package init(
        _ label: String, _ format: Format, write: @escaping @Sendable (String) -> Void = StandardError.write
    ) {
        self.label = label
        self.format = format
        self.write = write
    }

    package subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { metadata[key] }
        set { metadata[key] = newValue }
    }

    package func log(event: LogEvent) {
        var fields = metadata
        // Metadata of a single line overrides metadata of the logger.
        for more in [metadataProvider?.get(), event.metadata] {
            if let more { fields.merge(more) { $1 } }
        }
        if let error = event.error { fields["error"] = .string(error.explanation) }
        let message = "\(event.message)"
        write(format == .json ? json(event.level, message, fields) : text(event.level, message, fields))
    }

    /// Adds the current job to the log lines of handlers.
    package static let jobMetadata = Logger.MetadataProvider {
        guard let context = JobContext.current else { return [:] }
        return .job(
            JobIdentity(subsystem: context.type.subsystem, key: context.key), attempt: context.attempt,
            traceparent: context.traceparent)
    }

    private func text(_ level: Logger.Level, _ message: String, _ fields: Logger.Metadata) -> String {
        var line = "\(Self.now) \(level) \(message)"
        for (name, value) in fields.sorted(by: { $0.key < $1.key }) where !Logger.Metadata.inWords.contains(name) {
            line += " \(name)=\(value)"
        }
        // Escape line breaks, so that each entry stays on one line.
        return PrintableText.escaped(line) + "\n"
    }

    private func json(_ level: Logger.Level, _ message: String, _ fields: Logger.Metadata) -> String {
        let json = JSONWriter.object { json in
            json.member("time", Self.now)
            json.member("level", level.rawValue)
            json.member("logger", label)
            json.member("message", message)
            for (name, value) in fields.sorted(by: { $0.key < $1.key }) {
                // These names are already used above.
                let taken = ["time", "level", "logger", "message"].contains(name)
                json.member(named: taken ? "\(name)_" : name, "\(value)")
            }
        }
        return PrintableText(json: json.text).description + "\n"
    }

    /// The current time in UTC, with milliseconds.
    private static var now: String { Date.ISO8601FormatStyle(includingFractionalSeconds: true).format(.now) }
}

extension Logger.Metadata {
    /// Fields that the text format omits.
    fileprivate static let inWords: Set<String> = ["job", "attempt"]

    /// The fields of a log line about a job.
    package static func job(_ identity: JobIdentity, attempt: Int? = nil, traceparent: String? = nil) -> Self {
        var metadata: Self = ["job": "\(identity)"]
        if let attempt { metadata["attempt"] = "\(attempt)" }
        if let trace = traceparent.flatMap(TraceContext.init(parsing:)) { metadata["trace_id"] = "\(trace.traceText)" }
        return metadata
    }
}

/// Writes to standard error. Each line is written in one call, so that lines of different threads do not mix.
package enum StandardError {
    package static func write(_ line: String) {
        var rest = Array(line.utf8)[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes { PortableC.write(STDERR_FILENO, $0.baseAddress, $0.count) }
            rest = rest.dropFirst(max(0, count))
            if count >= 0 || errno == EINTR { continue }
            // If standard error is broken, there is nowhere to report it.
            guard errno == EAGAIN else { return }
            var room = pollfd(fd: STDERR_FILENO, events: Int16(POLLOUT), revents: 0)
            poll(&room, 1, -1)
        }
    }
}
