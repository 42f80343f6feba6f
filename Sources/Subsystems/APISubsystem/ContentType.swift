/// The value of a header `Content-Type`, in lower case.
struct ContentType {
    /// Such as `text/html`.
    let media: String
    private let parameters: [(name: String, value: String)]

    init(_ text: String) {
        let parts = text.lowercased().split(separator: ";", omittingEmptySubsequences: false)
        media = String(parts[0].filter { !$0.isWhitespace })
        parameters = parts.dropFirst().map { part in
            let plain = part.filter { !$0.isWhitespace && $0 != "\"" && $0 != "'" }
            return (String(plain.prefix { $0 != "=" }), String(plain.drop { $0 != "=" }.dropFirst()))
        }
    }

    subscript(parameter: String) -> String? { parameters.first { $0.name == parameter }?.value }

    /// HTML or XML, which can name their charset themselves.
    var isMarkup: Bool { media == "text/html" || media.hasSuffix("/xml") || media.hasSuffix("+xml") }

    /// Some servers add a charset to every type, also to that of an image.
    var isText: Bool {
        media.hasPrefix("text/") || isMarkup
            || ["json", "script", "csv", "yaml", "sql", "urlencoded"].contains { media.hasSuffix($0) }
    }
}
