extension String {
    /// As a segment of a path, or a value in a query (RFC 3986).
    package var percentEncoded: String {
        // Clients remove the segments "." and "..".
        encodingPercent(except: self == "." || self == ".." ? "" : "-._~")
    }

    /// Escapes all bytes except letters, digits and `marks`, which must be ASCII.
    package func encodingPercent(except marks: String) -> String {
        utf8.map { byte -> String in
            switch Unicode.Scalar(byte) {
            case "a"..."z", "A"..."Z", "0"..."9": String(Unicode.Scalar(byte))
            case _ where marks.utf8.contains(byte): String(Unicode.Scalar(byte))
            default: (byte < 16 ? "%0" : "%") + String(byte, radix: 16, uppercase: true)
            }
        }.joined()
    }
}

/// The encoding of queries and of HTML forms.
package enum FormEncoding {
    /// The content type of a form.
    package static let type = "application/x-www-form-urlencoded"

    /// Sorted by name. Empty values are left out.
    package static func text(of fields: [String: String]) -> String {
        fields.filter { !$0.value.isEmpty }.map { text(of: [($0.key, $0.value)]) }.sorted().joined(separator: "&")
    }

    /// All fields, in this order.
    package static func text(of fields: [(name: String, value: String)]) -> String {
        fields.map { "\(encoded($0.name))=\(encoded($0.value))" }.joined(separator: "&")
    }

    package static func encoded(_ text: String) -> String { text.encodingPercent(except: "-._/") }
}
