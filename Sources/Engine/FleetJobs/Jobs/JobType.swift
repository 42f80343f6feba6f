/// The name of a job type in messages, such as `api.request.v1`.
///
/// A name has two or more parts, separated by dots. Each part starts with a letter and consists of lower-case letters, digits,
/// hyphens and underscores. The last part is `v` and a number. The first part is the subsystem; all types of a subsystem share its queue.
public struct JobType: Sendable, Hashable, CustomStringConvertible, ExpressibleByStringLiteral {
    /// The whole name.
    public let name: String
    /// The first part of the name.
    public let subsystem: String

    /// The longest name, in UTF-8 bytes. AMQP allows 255, and routing keys add an outcome or a prefix to the name.
    package static let bytesMax = 120
    /// The longest name of a subsystem, in UTF-8 bytes. It must fit into a result's `message_id`, together with the key and the
    /// state.
    package static let subsystemBytesMax = 40

    /// The first word in the routing key of a job with a group. No subsystem can have this name.
    package static let orderedLane = "ordered"

    /// Checks a name from outside, such as user input.
    public init(validating name: String) throws(JobTypeError) {
        guard name.utf8.count <= Self.bytesMax else {
            throw JobTypeError(name: String(name.prefix(Self.bytesMax)) + "…")
        }
        let parts = name.utf8.split(separator: UInt8(ascii: "."), omittingEmptySubsequences: false)
        guard parts.count >= 2, let first = parts.first, let last = parts.last,
            parts.dropLast().allSatisfy(Self.isPart), first.count <= Self.subsystemBytesMax,
            !first.elementsEqual(Self.orderedLane.utf8), last.count >= 2,
            last.first == UInt8(ascii: "v"),
            last.dropFirst().allSatisfy(Self.isDigit)
        else { throw JobTypeError(name: name) }
        self.name = name
        self.subsystem = String(Substring(first))
    }

    /// For names in source code. An invalid name stops the program.
    public init(stringLiteral value: String) {
        do {
            try self.init(validating: value)
        } catch {
            preconditionFailure(error.description)
        }
    }

    /// The whole name.
    public var description: String { name }

    /// Whether a text is a valid name for a subsystem.
    package static func isSubsystem(_ text: String) -> Bool {
        text.utf8.count <= subsystemBytesMax && text != orderedLane && isPart(text.utf8[...])
    }

    private static func isPart(_ part: Substring.UTF8View) -> Bool {
        guard let first = part.first, isLetter(first) else { return false }
        return part.allSatisfy { isLetter($0) || isDigit($0) || $0 == UInt8(ascii: "-") || $0 == UInt8(ascii: "_") }
    }
    private static func isLetter(_ byte: UInt8) -> Bool { (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte) }
    private static func isDigit(_ byte: UInt8) -> Bool { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte) }
}

/// A text is not a valid job type.
public struct JobTypeError: Error, Sendable, Equatable, CustomStringConvertible {
    /// The text, shortened if it is very long.
    package let name: String
    /// What went wrong, for people.
    public var description: String {
        "'\(name)' is not a valid job type; write SUBSYSTEM.NAME.vN in lower-case letters, digits, hyphens and underscores, for example "
            + "api.request.v1. SUBSYSTEM can have at most \(JobType.subsystemBytesMax) characters and cannot be "
            + "'\(JobType.orderedLane)'"
    }
}

/// Identifies a job: its subsystem, and its idempotency key within the subsystem. Both are compared byte by byte.
public struct JobIdentity: Sendable, Hashable, Comparable, CustomStringConvertible {
    /// The first part of the job's type.
    public let subsystem: String
    /// The idempotency key, at most 200 bytes.
    public let key: String

    /// The longest idempotency key, in UTF-8 bytes. A result's `message_id` consists of subsystem, key and state, and AMQP allows
    /// 255 bytes for it.
    package static let keyBytesMax = 200

    /// Names a job. The names are not checked.
    public init(subsystem: String, key: String) {
        self.subsystem = subsystem
        self.key = key
    }

    /// Reads `SUBSYSTEM/KEY`, the form of ``description``. Nil if there is no slash.
    public init?(_ description: String) {
        // Search the bytes: a slash and a combining accent after it are one `Character`.
        guard let slash = description.utf8.firstIndex(of: UInt8(ascii: "/")) else { return nil }
        subsystem = String(description[..<slash])
        key = String(description.utf8[slash...].dropFirst()) ?? ""
    }

    /// `SUBSYSTEM/KEY`.
    public var description: String { "\(subsystem)/\(key)" }

    /// Compares the bytes, so Unicode spellings of a key differ.
    public static func == (left: JobIdentity, right: JobIdentity) -> Bool {
        ExactText(left.key) == ExactText(right.key) && ExactText(left.subsystem) == ExactText(right.subsystem)
    }

    /// Only the key: it differs for nearly all jobs, and each job is looked up about six times.
    public func hash(into hasher: inout Hasher) { hasher.combine(ExactText(key)) }

    /// Orders by subsystem and then by key.
    public static func < (left: JobIdentity, right: JobIdentity) -> Bool {
        (ExactText(left.subsystem), ExactText(left.key)) < (ExactText(right.subsystem), ExactText(right.key))
    }
}
