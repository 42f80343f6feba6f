import FleetModel
import SubsystemKit

/// Checks the text of a URL. Its address is checked when the browser connects.
enum PageURL {
    static let bytesMax = 32 << 10

    /// - Parameter name: the member with the URL, for the error message.
    static func check(_ text: String, _ name: String) throws(InvalidParameters) {
        guard isWeb(text) else {
            throw InvalidParameters(
                "'\(name)' must start with http:// or https://, but is '\(text.prefix(80))'"
            )
        }
        try ParameterCheck.size(text.utf8.count, "bytes", name, atMost: bytesMax)
        guard text.unicodeScalars.allSatisfy({ $0.value > 0x20 && $0.value != 0x7f }) else {
            throw InvalidParameters("'\(name)' contains a space or a control character; percent-encode it")
        }
        guard let authority = authority(text), !authority.isEmpty, authority != ":", !authority.hasPrefix(":") else {
            throw InvalidParameters("'\(name)' has no host; write it as http://host/path")
        }
        guard !authority.contains("@") else {
            throw InvalidParameters(
                "'\(name)' contains a user or password, which would appear in logs; use 'page.headers' instead")
        }
    }

    /// Whether the scheme is allowed. `file:`, `chrome:`, `data:` and all others are not.
    static func isWeb(_ text: String) -> Bool {
        let lower = text.prefix(8).lowercased()
        return lower.hasPrefix("http://") || lower == "https://"
    }

    /// Scheme, host and port as browsers compare them, such as `http://example.org`. Nil for other schemes.
    static func origin(_ text: String) -> String? {
        guard isWeb(text), let authority = authority(text)?.lowercased() else { return nil }
        let isSecure = text.prefix(8).lowercased() == "https://"
        let host = authority.split(separator: "@").last.map(String.init) ?? authority
        let own = isSecure ? ":443" : ":80"
        return (isSecure ? "https://" : "http://") + (host.hasSuffix(own) ? String(host.dropLast(own.count)) : host)
    }

    /// A URL in a form that is the same before and after a browser has escaped it and removed its fragment.
    static func comparable(_ text: String) -> String? {
        guard let origin = origin(text), let start = text.firstRange(of: "://")?.upperBound else { return nil }
        let rest = text[start...].drop { !"/?#".contains($0) }.prefix { $0 != "#" }
        let escaped = rest.utf8.map { byte -> String in
            let isEscaped = byte > 0x7e || "\"'<>^`{|}".utf8.contains(byte)
            return isEscaped ? "%" + String(byte, radix: 16, uppercase: true) : String(Unicode.Scalar(byte))
        }
        return origin + (rest.hasPrefix("/") ? "" : "/") + escaped.joined()
    }

    /// The host without port and brackets.
    static func host(_ text: String) -> String? {
        guard let origin = origin(text), let start = origin.firstRange(of: "://")?.upperBound else { return nil }
        let rest = origin[start...]
        if rest.hasPrefix("[") { return String(rest.dropFirst().prefix { $0 != "]" }) }
        return String(rest.prefix { $0 != ":" })
    }

    /// The port, also if it is the default of the scheme.
    static func port(_ text: String) -> Int? {
        guard let origin = origin(text) else { return nil }
        return origin.split(separator: ":").last.flatMap { Int($0) } ?? (origin.hasPrefix("https:") ? 443 : 80)
    }

    /// Browsers treat a backslash as a slash.
    private static func authority(_ text: String) -> String? {
        guard let start = text.firstRange(of: "://")?.upperBound else { return nil }
        return String(text[start...].prefix { !"/\\?#".contains($0) })
    }
}
