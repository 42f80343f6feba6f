import FleetModel

/// The secrets that one attempt of a job has sent. They are the only ones that the fleet looks for in what comes back.
///
/// This is a second line of defence, for a host or a program that repeats what it got. Errors and logs get `[secret]` in place of a
/// secret, and a result loses the member that has one. The bytes of a file or a body are never changed.
///
/// Only a whole secret is found. If a part of one counted, a job could send guesses and learn the secret character by character.
/// So search a text before you cut it, as ``redacting(_:keeping:)`` and ``prefix(_:of:)`` do.
package struct UsedSecrets: Sendable {
    private var texts: Set<[UInt8]> = []
    private var values: [SecretSpelling] = []
    /// For each two bytes, the indexes of the values that can begin with them. A search skips all other positions.
    private var beginnings: [UInt16: [Int]] = [:]
    /// One bit for each key of `beginnings`, because a large body has too many positions for a dictionary.
    private var isBeginning: [UInt64] = []
    /// The values that are too short for `beginnings`.
    private var short: [Int] = []
    /// The most bytes that a secret can take in a text. To find one that begins before a cut, keep this many bytes after the cut.
    package private(set) var bytesMax = 0

    /// A shorter secret would be found in texts that contain it by chance.
    static let bytesMin = 8
    private static let placeholder = Array("[secret]".utf8)

    /// No secrets.
    package init() {}

    package mutating func insert(_ secret: String) {
        // A log gets a secret of several lines, such as a private key, line by line.
        let lines = secret.split(whereSeparator: \.isNewline).filter { $0.utf8.count >= Self.bytesMin }
        for text in [secret[...]] + lines where !text.isEmpty && texts.insert(Array(text.utf8)).inserted {
            for spelling in SecretSpelling.all(of: text) { insert(spelling) }
        }
    }

    private mutating func insert(_ spelling: SecretSpelling) {
        if isBeginning.isEmpty { isBeginning = Array(repeating: 0, count: (1 << 16) / 64) }
        let (index, pairs) = (values.count, spelling.beginnings)
        values.append(spelling)
        bytesMax = max(bytesMax, spelling.bytesMax)
        if pairs == nil { short.append(index) }
        for pair in Set((pairs ?? []).map(Self.pair)) {
            beginnings[pair, default: []].append(index)
            isBeginning[Int(pair / 64)] |= 1 << (pair % 64)
        }
    }

    private static func pair(_ first: UInt8, _ second: UInt8) -> UInt16 {
        UInt16(SecretSpelling.lower(first)) << 8 | UInt16(SecretSpelling.lower(second))
    }

    package var isEmpty: Bool { values.isEmpty }

    // MARK: Errors and logs

    /// The first `count` bytes, with `[secret]` in place of each secret that begins among them.
    package func redacting(_ bytes: [UInt8], keeping count: Int = .max) -> [UInt8] {
        var (output, position) = ([UInt8](), 0)
        for range in ranges(in: bytes, before: count) {
            output += bytes[position..<range.lowerBound] + Self.placeholder
            position = range.upperBound
        }
        return output + bytes[position..<max(position, min(count, bytes.count))]
    }

    package func redacting(_ text: String) -> String {
        isEmpty ? text : String(decoding: redacting(Array(text.utf8)), as: UTF8.self)
    }

    /// The same error, or a failure with its code if its message has a secret.
    package func redacting(_ error: any Error) -> any Error {
        if isEmpty { return error }
        let failure = JobFailure(error)
        let message = redacting(failure.message)
        return message == failure.message ? error : JobFailure(failure.kind, code: failure.code, message: message)
    }

    // MARK: Results

    /// Whether a secret begins among the first `count` bytes.
    package func occur(in bytes: [UInt8], before count: Int = .max) -> Bool {
        !ranges(in: bytes, before: count).isEmpty
    }

    package func occur(in text: String) -> Bool { !isEmpty && occur(in: Array(text.utf8)) }

    /// The first `units` UTF-16 units of a text. If that would cut a secret, the rest of the secret is kept, so that it is still found.
    package func prefix(_ units: Int, of text: String) -> String {
        let short = String(decoding: text.utf16.prefix(units), as: UTF16.self)
        if isEmpty { return short }
        let bytes = Array(text.utf8.prefix(short.utf8.count + bytesMax))
        guard let end = ranges(in: bytes, before: short.utf8.count).last?.upperBound, end > short.utf8.count else {
            return short
        }
        return String(decoding: bytes[..<end], as: UTF8.self)
    }

    /// Whether a member of a result must be withheld, because one of its texts or names has a secret.
    ///
    /// - Parameters:
    ///   - name: the member's name in the result, such as `body`. It is added to `withheld` if the answer is true.
    ///   - withheld: the result's member `withheld`.
    package func withhold(_ value: (some Encodable)?, as name: String, in withheld: inout [String]?) throws -> Bool {
        guard !isEmpty, let value, occur(in: RawJSON(unchecked: try PayloadCoding.encode(value))) else { return false }
        withheld = (withheld ?? []) + [name]
        return true
    }

    /// Removes a member of a result if it has a secret.
    package func remove(_ value: inout (some Encodable)?, as name: String, in withheld: inout [String]?) throws {
        if try withhold(value, as: name, in: &withheld) { value = nil }
    }

    /// Each string is searched without the escapes of this document, because it can have escapes of its own.
    private func occur(in json: RawJSON) -> Bool {
        var open = [json]
        while let value = open.popLast() {
            if let members = value.members {
                if members.contains(where: { occur(in: $0.name) }) { return true }
                open += members.map(\.value)
            } else if let elements = value.elements {
                open += elements
            } else if occur(in: value.string ?? value.text) {
                return true
            }
        }
        return false
    }

    /// Where the secrets are that begin before `limit`, in order. Secrets that overlap have one range.
    private func ranges(in bytes: [UInt8], before limit: Int) -> [Range<Int>] {
        if isEmpty { return [] }
        var ranges: [Range<Int>] = []
        for start in 0..<min(limit, bytes.count) {
            let pair = Self.pair(bytes[start], start + 1 < bytes.count ? bytes[start + 1] : 0)
            if isBeginning[Int(pair / 64)] & 1 << (pair % 64) == 0, short.isEmpty { continue }
            var end = start
            for index in beginnings[pair, default: []] + short {
                end = max(end, values[index].end(in: bytes, from: start) ?? start)
            }
            if end == start { continue }
            if let last = ranges.last, start < last.upperBound {
                ranges[ranges.count - 1] = last.lowerBound..<max(end, last.upperBound)
            } else {
                ranges.append(start..<end)
            }
        }
        return ranges
    }
}
