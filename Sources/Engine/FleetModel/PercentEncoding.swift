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
