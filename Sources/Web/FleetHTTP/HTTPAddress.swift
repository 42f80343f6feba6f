import FleetModel

/// A host and a port to listen on.
package struct HTTPAddress: Sendable, Equatable, CustomStringConvertible {
    package let host: String
    /// 0 means any free port.
    package let port: Int

    package init(host: String, port: Int) {
        self.host = host
        self.port = port
    }

    /// Reads `127.0.0.1:8080`, `localhost:8080` or `[::1]:8080`.
    package init(parsing text: String) throws(InvalidSetting) {
        let invalid = InvalidSetting(
            "'\(text)' is not an address to listen on; write host and port, such as 127.0.0.1:8080 or [::1]:8080")
        guard let colon = text.lastIndex(of: ":"), let port = UInt16(text[text.index(after: colon)...]) else {
            throw invalid
        }
        var host = text[..<colon]
        if host.hasPrefix("["), host.hasSuffix("]") {
            host = host.dropFirst().dropLast()
        } else if host.contains(":") {
            throw invalid
        }
        guard !host.isEmpty, host.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) else { throw invalid }
        self.init(host: String(host), port: Int(port))
    }

    /// Whether only this machine can connect to it.
    package var isLoopback: Bool { host == "localhost" || host == "::1" || host.hasPrefix("127.") }

    package var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }
}

/// The server could not listen on its address.
package struct HTTPListenError: Error, Sendable, CustomStringConvertible {
    package let address: HTTPAddress
    /// Whether another process uses the port. Otherwise the address itself is wrong.
    package let isTaken: Bool
    let reason: String

    package var description: String {
        isTaken
            ? "\(address) is already used by another process; choose another port, or stop that process"
            : "cannot listen on \(address): \(reason)"
    }
}
