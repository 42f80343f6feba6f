import JSONText

/// The rules for a job's headers: named texts that travel beside its payload, such as a tenant.
package enum JobHeaders {
    package static let countMax = 32
    package static let nameBytesMax = 100
    /// For all names and values together. They must fit into one AMQP frame, with the job's other properties.
    package static let bytesMax = 4_096
    package static let namePattern = "^[A-Za-z0-9_.-]{1,\(nameBytesMax)}$"

    /// What is wrong with them, or nil. Every entrance calls this; `gaia.check_headers` has the same rules in SQL.
    package static func flaw(in headers: [String: String]) -> String? {
        let bytes = headers.reduce(0) { $0 + $1.key.utf8.count + $1.value.utf8.count }
        if headers.count > countMax || bytes > bytesMax {
            return "a job can have \(countMax) headers with \(bytesMax) bytes in all; put more data into its payload"
        }
        if !headers.keys.allSatisfy(isName) {
            return
                "the name of a header must be 1 to \(nameBytesMax) ASCII letters, digits, hyphens, underscores and dots"
        }
        let hasControl = headers.values.contains { $0.utf8.contains { $0 < 0x20 || $0 == 0x7F } }
        return hasControl ? "the value of a header must be printable text" : nil
    }

    private static func isName(_ name: String) -> Bool {
        (1...nameBytesMax).contains(name.utf8.count)
            && name.unicodeScalars.allSatisfy {
                $0.isASCII && ($0.properties.isAlphabetic || "0123456789_.-".unicodeScalars.contains($0))
            }
    }

    /// Reads and checks a JSON object. A header that is null counts as absent.
    package static func read(_ json: RawJSON) throws(InvalidJobDocument) -> [String: String] {
        let headers = try texts(in: json)
        if let flaw = flaw(in: headers) { throw InvalidJobDocument(flaw) }
        return headers
    }

    /// Like ``read(_:)``, but checks only that the values are strings.
    static func texts(in json: RawJSON) throws(InvalidJobDocument) -> [String: String] {
        let shape = InvalidJobDocument(#"the headers must be an object of strings, such as {"tenant": "acme"}"#)
        guard let members = json.members else { throw shape }
        var headers: [String: String] = [:]
        for (name, value) in members where value.text != "null" {
            guard let text = value.string else { throw shape }
            headers[name] = text
        }
        return headers
    }

    /// Reads a column of the ledger. Its domain allows only an object of strings.
    package static func stored(_ text: String?) -> [String: String] {
        guard let text, let members = try? RawJSON(text).members else { return [:] }
        return members.reduce(into: [:]) { $0[$1.name] = $1.value.string }
    }

    /// A JSON object, sorted by name. Nil if there are none.
    package static func text(_ headers: [String: String]) -> String? {
        if headers.isEmpty { return nil }
        return JSONWriter.object { json in
            for (name, value) in headers.sorted(by: { $0.key < $1.key }) { json.member(named: name, value) }
        }.text
    }
}
