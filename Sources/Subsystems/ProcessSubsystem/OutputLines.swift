import FleetModel
import Glibc
import Outbound
import Synchronization

/// Splits an output of a program into lines for the job's log.
final class OutputLines: Sendable {
    private let level: JobLogLine.Level
    private let withLog: AttemptLog.Access
    private let secrets: UsedSecrets
    /// The start of a line whose end has not come yet.
    private let open = Mutex<[UInt8]>([])

    /// Enough for the log to see that a line is too long.
    private static let shownBytesMax = AttemptLog.lineBytesMax + 4
    /// We keep more of a line, to find a secret that begins before the cut.
    private let bytesMax: Int

    init(_ level: JobLogLine.Level, without secrets: UsedSecrets, _ context: JobContext) {
        (self.level, self.secrets, withLog) = (level, secrets, context.withLog)
        bytesMax = Self.shownBytesMax + secrets.bytesMax
    }

    func take(_ bytes: UnsafeRawBufferPointer) {
        guard let base = bytes.baseAddress else { return }
        var (starts, next) = ([0], 0)
        while let end = memchr(base + next, Int32(UInt8(ascii: "\n")), bytes.count - next) {
            next = UnsafeRawPointer(end) - base + 1
            starts.append(next)
        }
        let rest = Array(bytes[next...].prefix(bytesMax))
        guard starts.count > 1 else { return open.withLock { $0 += rest.prefix(bytesMax - $0.count) } }
        let begun = open.withLock { exchange(&$0, with: rest) }
        withLog { log in
            log.append(count: starts.count - 1, level: level) { index in
                text(
                    (index == 0 ? begun : []) + bytes[starts[index]..<starts[index + 1] - 1].prefix(bytesMax))
            }
        }
    }

    /// The program has ended. Its last line need not have a line break.
    func finish() {
        let last = open.withLock { exchange(&$0, with: []) }
        if !last.isEmpty { withLog { $0.append(text(last), level: level) } }
    }

    private func text(_ bytes: [UInt8]) -> String {
        let line = secrets.redacting(bytes, keeping: Self.shownBytesMax)
        return String(decoding: line.dropLast(line.last == UInt8(ascii: "\r") ? 1 : 0), as: UTF8.self)
    }
}
