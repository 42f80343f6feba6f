import AMQPClient

extension AMQPProperties {
    /// The maximum length of an AMQP short string. A text with invalid UTF-8 gets longer when it is repaired, and can exceed it.
    static let textBytesMax = 255
    /// Space for the header that lists what was removed.
    private static let noteBytes = 1_000

    /// Cuts texts that are too long and removes headers, largest first, until the properties fit into one frame. The header
    /// ``JobHeader/shortened`` lists what was removed.
    ///
    /// - Parameters:
    ///   - frameMax: the largest frame that can be sent, in bytes.
    ///   - kept: headers that must not be removed.
    mutating func shorten(toFit frameMax: Int, keeping kept: Set<String>) {
        var notes = shortenTexts() ? ["properties cut to \(Self.textBytesMax) bytes"] : []
        let sizes = MethodEncoder.sizes(of: headers)
        let bytes = sizes.reduce(Self.noteBytes) { $0 + ($1.bytes ?? 0) } + MethodEncoder.propertyBytesMax
        var excess = bytes - frameMax
        var missing: [String] = []
        for (name, bytes) in sizes.sorted(by: { $0.bytes ?? .max > $1.bytes ?? .max }) {
            guard bytes == nil || excess > 0 && !kept.contains(name) else { continue }
            headers[name] = nil
            excess -= bytes ?? 0
            missing.append("\(name.prefix(utf8Count: 60)) (\(bytes.map { "\($0) bytes" } ?? "not encodable"))")
        }
        if !missing.isEmpty {
            let more = missing.count > 5 ? " and \(missing.count - 5) more" : ""
            notes.append("headers left out: \(missing.prefix(5).joined(separator: ", "))\(more)")
        }
        if !notes.isEmpty { headers[JobHeader.shortened] = .string(notes.joined(separator: "; ")) }
    }

    /// - Returns: whether any text was cut.
    @discardableResult
    mutating func shortenTexts() -> Bool {
        var wasCut = false
        for path in [
            \AMQPProperties.contentType, \.contentEncoding, \.correlationID, \.replyTo, \.messageID, \.type, \.appID,
        ] {
            guard let text = self[keyPath: path], text.utf8.count > Self.textBytesMax else { continue }
            self[keyPath: path] = String(text.prefix(utf8Count: Self.textBytesMax))
            wasCut = true
        }
        return wasCut
    }
}

extension String {
    /// The longest prefix with at most `limit` bytes. It does not split Unicode scalars.
    package func prefix(utf8Count limit: Int) -> Substring {
        guard utf8.count > limit else { return self[...] }
        var end = utf8.index(startIndex, offsetBy: limit)
        while end.samePosition(in: unicodeScalars) == nil { utf8.formIndex(before: &end) }
        return self[..<end]
    }
}
