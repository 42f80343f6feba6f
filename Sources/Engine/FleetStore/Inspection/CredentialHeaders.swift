import FleetModel
import JSONText

/// Masks well-known credential headers in JSON, for people who can see a job without the grant `read`.
///
/// A header is a member at any depth, a pair such as `["Authorization", "Bearer …"]`, or a string such as `Authorization: Bearer …`,
/// as in the arguments of curl. A string that holds a JSON object with such a member is masked as a whole.
package enum CredentialHeaders {
    /// How their names end, in lower case. `cookies` is an option of browser jobs.
    private static let endings = [
        "authorization", "authentication", "-auth", "-assertion", "cookie", "cookies", "apikey", "accesskey", "-key",
        "token", "-secret", "-password",
    ]

    /// A text that is cut or is not JSON is shown only as far as it is valid, because we cannot tell where its values are.
    package static func masking(_ json: String) -> String {
        var (scanner, text) = (JSONScanner(Masking(), depthMax: .max), json)
        let isValid = try? text.withUTF8 { bytes in
            _ = try scanner.feed(bytes)
            try scanner.finish()
            return true
        }
        let masked = String(decoding: scanner.sink.output, as: UTF8.self)
        if isValid == true { return masked }
        return endings.contains(where: json.lowercased().contains) ? masked + "…" : json
    }

    private static func isCredential(_ name: some StringProtocol) -> Bool {
        let name = String(name.lowercased().map { $0 == "_" ? "-" : $0 })
        return !name.contains(" ") && name != "idempotency-key" && endings.contains(where: name.hasSuffix)
    }

    private struct Masking: JSONSink {
        struct Failure: Error {}

        var output: [UInt8] = []
        /// The name or string that is being read. It is added to the output when it is complete.
        var string: [UInt8]?
        var isAfterCredential = false
        /// How many values are open inside of a masked one, including itself.
        var maskedDepth = 0

        var wantsText: Bool { maskedDepth == 0 }
        var isSatisfied: Bool { false }
        static func failure(_ flaw: JSONFlaw) -> Failure { Failure() }

        mutating func beginKey() { if wantsText { string = [] } }

        mutating func endKey() {
            guard let name = string.take() else { return }
            isAfterCredential = isCredential(Self.value(of: name))
            output += name
        }

        mutating func beginValue(_ kind: JSONKind) {
            if isAfterCredential { output += #""(hidden)""#.utf8 }
            if isAfterCredential || maskedDepth > 0 { maskedDepth += 1 } else if kind == .string { string = [] }
            isAfterCredential = false
        }

        mutating func endValue(_ kind: JSONKind) throws(Failure) {
            if maskedDepth > 0 { maskedDepth -= 1 }
            isAfterCredential = false
            guard let text = string.take() else { return }
            if text.dropFirst().first == UInt8(ascii: "{") {
                let inner = String(decoding: text, as: UTF8.self).lowercased()
                if endings.contains(where: { inner.contains($0 + #"\":"#) }) { return output += #""(hidden)""#.utf8 }
            }
            // In an array, the next element is the value. In an object, the next name resets this.
            isAfterCredential = text.count < 100 && isCredential(Self.value(of: text))
            let name = text.dropFirst().prefix(100).prefix { $0 != UInt8(ascii: ":") }
            let isHeader =
                text[name.endIndex...].first == UInt8(ascii: ":") && isCredential(String(decoding: name, as: UTF8.self))
            output += isHeader ? text[...name.endIndex] + #" (hidden)""#.utf8 : text[...]
        }

        mutating func text(_ bytes: UnsafeBufferPointer<UInt8>) throws(Failure) {
            if string == nil { output += bytes } else { string? += bytes }
        }

        private static func value(of string: [UInt8]) -> String {
            String(decoding: JSONString.units(of: string[...]), as: UTF16.self)
        }
    }
}
