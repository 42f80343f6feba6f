#if canImport(Darwin)
import Darwin
#else
import Glibc
#endif

/// A string that is compared byte by byte, as PostgreSQL, RabbitMQ and Linux do.
///
/// Two Swift strings are equal if they are canonically equivalent in Unicode, for example é as one code point and as two. For the
/// other systems these are different keys. So use `ExactText` to compare, hash or sort anything that identifies a job, lock,
/// limit, file or queue.
package struct ExactText: Sendable, Hashable, Comparable, CustomStringConvertible {
    package let text: String

    package init(_ text: String) { self.text = text }

    package var description: String { text }

    package static func == (left: ExactText, right: ExactText) -> Bool {
        var (left, right) = (left.text, right.text)
        guard left.utf8.count == right.utf8.count else { return false }
        return left.withUTF8 { left in
            right.withUTF8 { right in
                guard let first = left.baseAddress, let second = right.baseAddress else { return true }
                // Each job is looked up about six times. A loop over the bytes would take three times as long.
                return memcmp(first, second, left.count) == 0
            }
        }
    }

    package func hash(into hasher: inout Hasher) {
        var text = text
        text.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
    }

    package static func < (left: ExactText, right: ExactText) -> Bool {
        left.text.utf8.lexicographicallyPrecedes(right.text.utf8)
    }
}

extension Dictionary where Key == ExactText {
    /// The value for a name, which is compared byte by byte.
    package subscript(_ name: String) -> Value? {
        get { self[ExactText(name)] }
        _modify { yield &self[ExactText(name)] }
    }

    package subscript(_ name: String, default value: @autoclosure () -> Value) -> Value {
        get { self[ExactText(name), default: value()] }
        _modify { yield &self[ExactText(name), default: value()] }
    }
}
