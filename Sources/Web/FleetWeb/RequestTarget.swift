import FleetModel
import Foundation

/// The path and the query of a request. Ambiguous ones are rejected.
package struct RequestTarget: Sendable, Equatable {
    /// The decoded segments of the path.
    let segments: [String]
    package let query: [String: String]

    var path: String { "/" + segments.joined(separator: "/") }

    package init(_ raw: String?) throws(Problem) {
        guard let raw, raw.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F && $0 != UInt8(ascii: "#") }) else {
            throw .badRequest("the request target can contain only visible ASCII characters; percent-encode the others")
        }
        var rest = raw[...]
        // The absolute form, which clients send to proxies.
        for scheme in ["http://", "https://"] where rest.lowercased().hasPrefix(scheme) {
            rest = rest.dropFirst(scheme.count).drop { $0 != "/" && $0 != "?" }
        }
        let parts = rest.split(separator: "?", maxSplits: 1, omittingEmptySubsequences: false)
        guard let path = parts.first, path.hasPrefix("/") else {
            throw .badRequest("the request target must be a path that begins with '/'")
        }
        var segments: [String] = []
        for segment in path.dropFirst().split(separator: "/", omittingEmptySubsequences: false) {
            segments.append(try Self.decode(segment, "the path"))
        }
        self.segments = segments
        query = try Self.read(query: parts.count == 2 ? parts[1] : "")
    }

    /// Reads a query, or the body of a form.
    static func read(query: Substring) throws(Problem) -> [String: String] {
        var values: [String: String] = [:]
        for part in query.split(separator: "&") {
            let halves = part.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            // '+' means a space, as in HTML forms.
            let name = try decode(Substring(halves[0].replacing("+", with: "%20")), "the query")
            let value =
                halves.count == 2 ? try decode(Substring(halves[1].replacing("+", with: "%20")), "the query") : ""
            guard values.updateValue(value, forKey: name) == nil else {
                throw .badRequest("the query parameter '\(name.prefix(100))' is given twice; remove one")
            }
        }
        return values
    }

    /// Undoes percent-encoding.
    private static func decode(_ text: Substring, _ place: String) throws(Problem) -> String {
        // Foundation would drop U+FEFF at the start, and so name another job.
        guard let decoded = ("-" + text).removingPercentEncoding else {
            throw .badRequest(
                "\(place) has a '%' without two hexadecimal digits after it (write % as %25), or encoded bytes "
                    + "that are not UTF-8")
        }
        return String(decoded.unicodeScalars.dropFirst())
    }

    // MARK: The query

    func checkParameters(_ known: [String]) throws(Problem) {
        for name in query.keys.sorted() where !known.contains(name) {
            let list = known.isEmpty ? "this resource has none" : "use " + known.joined(separator: ", ")
            throw .badRequest("there is no query parameter '\(name.prefix(100))'; \(list)")
        }
    }

    package func number(_ name: String, _ range: ClosedRange<Int>) throws(Problem) -> Int? {
        guard let text = query[name] else { return nil }
        guard !text.isEmpty, text.utf8.allSatisfy({ (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }),
            let number = Int(text), range.contains(number)
        else {
            throw .badRequest(
                "the query parameter '\(name)' must be a whole number from \(range.lowerBound) to \(range.upperBound)")
        }
        return number
    }
}
