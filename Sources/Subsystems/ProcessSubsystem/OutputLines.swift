import FleetModel
import Glibc
import Outbound
import Synchronization

/// Splits an output of a program into lines for the job's log.
final class OutputLines: Sendable {
    private let level: JobLogLine.Level
    private let withLog: AttemptLog.Access
    private let stream: SecretMask.Stream
    /// The start of a line whose end has not come yet.
    private let open = Mutex<[UInt8]>([])

    /// Enough for the log to see that a line is too long.
    private static let bytesMax = AttemptLog.lineBytesMax + 4

    init(_ level: JobLogLine.Level, _ mask: SecretMask, _ context: JobContext) {
        (self.level, stream, withLog) = (level, SecretMask.Stream(mask), context.withLog)
    }

    func take(_ bytes: UnsafeRawBufferPointer) { stream.pass(bytes).withUnsafeBytes(split) }

    private func split(_ bytes: UnsafeRawBufferPointer) {
        guard let base = bytes.baseAddress else { return }
        var (starts, next) = ([0], 0)
        while let end = memchr(base + next, Int32(UInt8(ascii: "\n")), bytes.count - next) {
            next = UnsafeRawPointer(end) - base + 1
            starts.append(next)
        }
        let rest = Array(bytes[next...].prefix(Self.bytesMax))
        guard starts.count > 1 else { return open.withLock { $0 += rest.prefix(Self.bytesMax - $0.count) } }
        let begun = open.withLock { exchange(&$0, with: rest) }
        withLog { log in
            log.append(count: starts.count - 1, level: level) { index in
                Self.text(
                    (index == 0 ? begun : []) + bytes[starts[index]..<starts[index + 1] - 1].prefix(Self.bytesMax))
            }
        }
    }

    /// The program has ended. Its last line need not have a line break.
    func finish() {
        stream.finish().withUnsafeBytes(split)
        let last = open.withLock { exchange(&$0, with: []) }
        if !last.isEmpty { withLog { $0.append(Self.text(last), level: level) } }
    }

    private static func text(_ line: [UInt8]) -> String {
        String(decoding: line.dropLast(line.last == UInt8(ascii: "\r") ? 1 : 0), as: UTF8.self)
    }
}
