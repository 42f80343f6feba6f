/// Finds credentials in plain text, for ``ViewerMask``. It reads the text word by word, and asks what a word says about the bytes after it.
struct SecretText {
    private let bytes: [UInt8]
    private let encodings: Int

    /// How the tokens of well-known services begin. `eyJ` begins a JWT.
    private static let tokenPrefixes = [
        "AIza", "AKIA", "ASIA", "SG.", "dop_v1_", "eyJ", "gho_", "ghp_", "ghr_", "ghs_", "ghu_", "github_pat_",
        "glpat-",
        "hf_", "hvs.", "npm_", "pypi-", "rk_live_", "rk_test_", "shpat_", "sk-", "sk_live_", "sk_test_", "whsec_",
        "xapp-",
        "xoxa-", "xoxb-", "xoxp-", "xoxr-", "xoxs-", "ya29.",
    ].map { Array($0.utf8) }
    private static let tokenBytesMin = 20
    /// The rest of these URLs is their secret.
    private static let webhooks = ["hooks.slack.com/services/", "discord.com/api/webhooks/", "api.telegram.org/bot"]
    private static let wordBytes = table("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_-.%")
    private static let quotes = table("\"'\\")
    private static let blanks = table(" \t")
    private static let lineEnds = table("\r\n")
    private static let propertyEnds = table("\r\n&")
    private static let valueEnds = table(" \t\r\n&")
    private static let authorityEnds = table(" \t\r\n\"<>")

    private static func table(_ members: String) -> [Bool] { (0...255).map { members.utf8.contains(UInt8($0)) } }

    /// - Parameter encodings: how many encodings have been removed from the text.
    static func masking(_ text: String, encodings: Int) -> String {
        let finder = SecretText(bytes: Array(text.utf8), encodings: encodings)
        var (output, copied, position) = ([UInt8](), 0, 0)
        while position < finder.bytes.count {
            let word = position..<finder.skip(wordBytes, from: position)
            guard !word.isEmpty, let secret = finder.secret(at: word), !secret.isEmpty else {
                position = max(word.upperBound, position + 1)
                continue
            }
            output += finder.bytes[copied..<secret.lowerBound] + ViewerMask.hidden.utf8
            (copied, position) = (secret.upperBound, secret.upperBound)
        }
        return copied == 0 ? text : String(decoding: output + finder.bytes[copied...], as: UTF8.self)
    }

    static func decodingPercents(_ bytes: [UInt8]) -> [UInt8] {
        var (output, rest) = ([UInt8](), bytes[...])
        while let byte = rest.popFirst() {
            if byte == UInt8(ascii: "%"), rest.count >= 2,
                let value = UInt8(String(decoding: rest.prefix(2), as: UTF8.self), radix: 16)
            {
                output.append(value)
                rest.removeFirst(2)
            } else {
                output.append(byte)
            }
        }
        return output
    }

    /// The secret that is this word, or that follows it.
    private func secret(at word: Range<Int>) -> Range<Int>? {
        if isToken(word) || hasEncodedSecret(word) { return word }
        let end = word.upperBound
        if has("://", at: end) { return userInfo(from: end + 3) }
        if has("/", at: end), let start = Self.webhooks.first(where: { has($0, at: word.lowerBound) }) {
            let rest = word.lowerBound + start.utf8.count
            return rest..<find(Self.authorityEnds, from: rest)
        }
        if has("-----BEGIN ", at: word.lowerBound), bytes[end...].prefix(30).firstRange(of: "PRIVATE".utf8) != nil {
            return word.lowerBound..<bytes.count
        }
        // MySQL's programs take a password right after the option, as in `mysql -pSECRET`.
        if has("-p", at: word.lowerBound), bytes[..<word.lowerBound].suffix(200).firstRange(of: "mysql".utf8) != nil {
            return word.lowerBound + 2..<find(Self.authorityEnds, from: end)
        }
        return assigned(to: word) ?? argument(after: word)
    }

    private func isToken(_ word: Range<Int>) -> Bool {
        guard word.count >= Self.tokenBytesMin else { return false }
        // The fleet's own tokens end with 64 digits. Its metrics have the same prefix.
        if has("gaia_", at: word.lowerBound) {
            return bytes[word].split { !Character(Unicode.Scalar($0)).isHexDigit }.contains { $0.count >= 32 }
        }
        return Self.tokenPrefixes.contains { bytes[word].starts(with: $0) }
    }

    /// A URL or a document can be a parameter of another URL.
    private func hasEncodedSecret(_ word: Range<Int>) -> Bool {
        guard bytes[word].contains(UInt8(ascii: "%")) else { return false }
        let decoded = Self.decodingPercents(Array(bytes[word]))
        guard decoded.count < word.count else { return false }
        let text = String(decoding: decoded, as: UTF8.self)
        return ViewerMask.text(text, encodings: encodings + 1) != text
    }

    /// The `USER:PASSWORD` of a URL. A long user without a password is a token.
    private func userInfo(from start: Int) -> Range<Int>? {
        let url = bytes[start...].prefix(1_000).prefix { !Self.authorityEnds[Int($0)] }
        let authority = url.prefix { !"/?#".utf8.contains($0) }
        if let at = authority.lastIndex(of: UInt8(ascii: "@")) {
            return bytes[start..<at].contains(UInt8(ascii: ":")) || at - start >= 16 ? start..<at : nil
        }
        // People also write a password with a slash into a URL. Then something other than a port follows the colon.
        guard url.first != UInt8(ascii: "["), let colon = authority.firstIndex(of: UInt8(ascii: ":")),
            UInt16(String(decoding: authority[(colon + 1)...], as: UTF8.self)) == nil
        else { return nil }
        return url.firstIndex(of: UInt8(ascii: "@")).map { start..<$0 }
    }

    /// The value in `NAME=…`, `NAME: …`, `"NAME": "…"`, `user[NAME]=…`, `<NAME>…`, or in a form's field with `name="NAME"`.
    private func assigned(to word: Range<Int>) -> Range<Int>? {
        let (start, end) = (word.lowerBound, word.upperBound)
        if has(">", at: end), has("<", at: start - 1) || has(":", at: start - 1), SecretNames.isSecret(text(word)) {
            let rest = bytes[(end + 1)...]
            // A closing tag with a namespace has no value.
            if rest.first.map({ $0 > 0x20 }) == true, !has("</", at: end + 1) {
                return end + 1..<(rest.firstRange(of: "</".utf8)?.lowerBound ?? bytes.count)
            }
        }
        let isField = (1...2).contains { has("name=\"", at: start - 5 - $0) || has("name='", at: start - 5 - $0) }
        if isField, SecretNames.isSecret(text(word)) { return fieldValue(from: skip(Self.quotes, from: end)) }

        let sign = skip(Self.blanks, from: skip(Self.quotes, from: has("]", at: end) ? end + 1 : end))
        let isColon = has(":", at: sign)
        guard isColon || has("=", at: sign) else { return nil }
        let isInQuery = !isColon && (has("?", at: start - 1) || has("&", at: start - 1))
        let name = text(word)
        // In prose a name can have two words, as in `API key: …`.
        let isKey = name.lowercased() == "key" && SecretNames.isSecret(text(max(0, start - 8)..<end)) && isSpaced(start)
        guard SecretNames.isSecret(name) || isKey || isInQuery && SecretNames.parameters.contains(name.lowercased())
        else { return nil }
        let value = skip(Self.blanks, from: has("=>", at: sign) ? sign + 2 : sign + 1)
        // We cannot tell where a structure ends in a text that is not JSON.
        let structures = isColon ? ["{", "[", "|", ">"] : ["{", "["]
        if structures.contains(where: { has($0, at: value) }) { return value..<bytes.count }
        // In a file of properties, a value can have spaces.
        let startsLine = start == 0 || has("\n", at: start - 1)
        let ends = isColon ? Self.lineEnds : startsLine ? Self.propertyEnds : Self.valueEnds
        return quoted(from: value) ?? value..<find(ends, from: value)
    }

    private func isSpaced(_ start: Int) -> Bool {
        ["api ", "access ", "secret ", "private "].contains {
            text(max(0, start - $0.count)..<start).lowercased() == $0
        }
    }

    /// The rest of an HTML tag, or of a part of a multipart form.
    private func fieldValue(from start: Int) -> Range<Int> {
        let isPart = has("\r\n", at: start) || has("\n", at: start) || has(";", at: start)
        return start..<(bytes[start...].firstRange(of: (isPart ? "\n--" : ">").utf8)?.lowerBound ?? bytes.count)
    }

    /// The word after `--password`, `-u`, `Bearer` or `Basic`.
    private func argument(after word: Range<Int>) -> Range<Int>? {
        let start = skip(Self.blanks, from: word.upperBound)
        let isOption = bytes[word.lowerBound] == UInt8(ascii: "-")
        guard start > word.upperBound, isOption || (5...6).contains(word.count) else { return nil }
        let name = text(word)
        let isScheme = ["bearer", "basic", "token"].contains(name.lowercased())
        guard isScheme || isOption && (SecretNames.isSecret(name) || SecretNames.userOptions.contains(name)) else {
            return nil
        }
        let value = quoted(from: start) ?? start..<find(Self.authorityEnds, from: start)
        if SecretNames.userOptions.contains(name) { return bytes[value].contains(UInt8(ascii: ":")) ? value : nil }
        // After a scheme, an ordinary word is prose, as in "Basic authentication failed".
        let isWord = bytes[value].dropFirst().allSatisfy { (0x61...0x7A).contains($0) || ".,:;".utf8.contains($0) }
        return isScheme && (isWord && value.count < Self.tokenBytesMin || value.count < 6) ? nil : value
    }

    /// What is between the quotes that begin here. They can be escaped, as in JSON that is quoted in an error.
    private func quoted(from start: Int) -> Range<Int>? {
        let escapes = bytes[start...].prefix { $0 == UInt8(ascii: "\\") }.count
        guard has("\"", at: start + escapes) || has("'", at: start + escapes) else { return nil }
        let (quote, first) = (bytes[start + escapes], start + escapes + 1)
        var backslashes = 0
        for index in first..<bytes.count {
            if bytes[index] == quote, backslashes == escapes { return first..<index - escapes }
            backslashes = bytes[index] == UInt8(ascii: "\\") ? backslashes + 1 : 0
        }
        return first..<bytes.count
    }

    private func has(_ text: String, at index: Int) -> Bool {
        bytes.indices.contains(index) && bytes[index...].starts(with: text.utf8)
    }

    private func text(_ range: Range<Int>) -> String { String(decoding: bytes[range].suffix(200), as: UTF8.self) }

    private func skip(_ table: [Bool], from start: Int) -> Int {
        bytes[start...].firstIndex { !table[Int($0)] } ?? bytes.count
    }

    private func find(_ table: [Bool], from start: Int) -> Int {
        bytes[start...].firstIndex { table[Int($0)] } ?? bytes.count
    }
}
