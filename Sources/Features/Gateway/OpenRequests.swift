import FleetWeb

/// Finds the open requests to services whose token has ended, and the commands that end them. Does no I/O.
///
/// HAProxy lists its requests without their tokens. So `haproxy.cfg` counts each one in a table, under `END;STAMP;CONNECTION`.
/// The stamp of a JWT is `IAT/SUB`.
struct OpenRequests {
    static let question = "show table gaia-table-requests data.conn_cur gt 0"
    /// If a request has no response yet, HAProxy takes its end for a fault of the service, and repeats it three times.
    static let attempts = 4
    /// A line of commands must fit into HAProxy's buffer.
    private static let commandsPerLine = 200

    /// Nil if the database has not answered yet.
    private let access: GatewayAccess?
    private let now: Int64
    /// As `src=ADDRESS:PORT`. An old worker that passes a request on has the same one.
    private var connections: Set<String> = []

    init(access: GatewayAccess?, now: Int64) { (self.access, self.now) = (access, now) }

    var hasEnded: Bool { !connections.isEmpty }

    mutating func read(table: String) {
        for line in table.utf8.split(separator: UInt8(ascii: "\n")) {
            let words = Self.parts(of: line, " ", count: 2)
            guard words.count == 2, words[1].hasPrefix("key=") else { continue }
            let key = Self.parts(of: words[1].utf8.dropFirst(4), ";", count: 3)
            if key.count == 3, !isValid(end: Int64(key[0]) ?? 0, stamp: key[1]) { connections.insert("src=\(key[2])") }
        }
    }

    private func isValid(end: Int64, stamp: Substring) -> Bool {
        let user = Self.parts(of: stamp.utf8, "/", count: 2)
        guard user.count == 2 else { return access.map { $0.secrets[String(stamp)]?.end ?? 0 > now } ?? true }
        guard end > now else { return false }
        guard let revoked = access?.revoked, !revoked.isEmpty, let time = revoked[AccessSecret.hash(String(user[1]))]
        else { return true }
        return Int64(user[0]) ?? 0 > time
    }

    /// - Parameter sessions: the answer to `show sess`.
    func commands(sessions: String) -> [String] {
        let commands = sessions.utf8.split(separator: UInt8(ascii: "\n")).compactMap { line -> String? in
            let words = Self.parts(of: line, " ", count: 9)
            // HAProxy gives the id of a request that has ended to the next one. A young request could do that before our command.
            guard words.count == 9, connections.contains(String(words[2])), !words[4].hasPrefix("be=\(Server.web)"),
                !words.contains("age=0s")
            else { return nil }
            return "shutdown session \(words[0].dropLast())"
        }
        return stride(from: 0, to: commands.count, by: Self.commandsPerLine).map {
            commands[$0...].prefix(Self.commandsPerLine).joined(separator: "; ")
        }
    }

    /// The first parts of a text. It works on bytes, because this runs each second for each open request.
    private static func parts(of text: Substring.UTF8View, _ separator: Unicode.Scalar, count: Int) -> [Substring] {
        text.split(separator: UInt8(ascii: separator), maxSplits: count, omittingEmptySubsequences: false).prefix(count)
            .map { Substring($0) }
    }
}
