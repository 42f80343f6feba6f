/// The names that people give to secrets, for ``ViewerMask``. A name is split into words, so `api_key`, `X-Api-Key` and `apiKey` are the same.
enum SecretNames {
    /// Members that say what the member beside them is, and the members that have the value.
    static let labels: Set = [
        "name", "key", "header", "field", "label", "id", "type", "kind", "selector", "param", "parameter", "variable",
        "k",
    ]
    static let values: Set = ["value", "values", "val", "text", "content", "contents", "default", "expect", "v"]
    /// Options of programs such as curl that take `USER:PASSWORD`.
    static let userOptions: Set = ["-u", "-U", "--user", "--proxy-user", "-a"]
    /// These are secrets only in the query of a URL.
    static let parameters: Set = ["key", "code", "session", "ticket"]

    /// These count anywhere in a name.
    private static let parts = [
        "password", "passwd", "passwort", "passphrase", "passcode", "apikey", "accesskey", "privatekey", "secretkey",
        "authorization", "authorisation", "connectionstring",
    ].map { Array($0.utf8) }
    /// These count at its end, also as in `accesstoken`.
    private static let endings = ["token", "secret", "secrets", "cookie", "cookies", "sessionid", "sessid", "xsession"]
    private static let lastWords: Set = [
        "auth", "authentication", "assertion", "bearer", "credential", "credentials", "creds", "csrf", "cvc", "cvv",
        "dsn",
        "hmac", "jwt", "otp", "pass", "pin", "psk", "pw", "pwd", "sid", "sig", "signature", "totp", "verifier", "xsrf",
    ]
    /// A word that ends a name and does not change what it means, as in `token_value`.
    private static let fillers: Set = [
        "b", "base", "bytes", "data", "hash", "header", "hex", "json", "new", "old", "pem", "plain", "raw", "str",
        "string",
        "text", "v", "value",
    ]
    /// A key after one of these words only identifies something.
    private static let plainKeys: Set = [
        "cache", "child", "foreign", "group", "idempotency", "job", "object", "parent", "partition", "primary",
        "public",
        "routing", "signal", "sort", "step",
    ]
    /// Tokens after one of these words are a number that a language model reports.
    private static let countedTokens: Set = [
        "cached", "completion", "input", "max", "output", "prompt", "reasoning", "total",
    ]

    static func isSecret(_ name: String) -> Bool { isSecret(words(of: name.utf8.suffix(200))) }

    /// Whether any word of a label or a selector is such a name, as in `#login input[name=pwd]`.
    static func isMentioned(in label: String) -> Bool {
        let words = words(of: label.utf8.suffix(200))
        return words.indices.contains { isSecret(Array(words[max(0, $0 - 1)...$0])) }
    }

    private static func isSecret(_ all: [String]) -> Bool {
        let joined = Array(all.joined().utf8)
        if parts.contains(where: { part in joined.indices.contains { joined[$0...].starts(with: part) } }) {
            return true
        }
        var words = all[...]
        while words.count > 1, let last = words.last, fillers.contains(last) { words.removeLast() }
        guard let last = words.last else { return false }
        let before = words.dropLast().last
        if last == "key" || last == "keys" { return before.map { !plainKeys.contains($0) } ?? false }
        if last == "tokens" { return before.map { !countedTokens.contains($0) } ?? true }
        let whole = words.joined()
        return lastWords.contains(last) || words.contains("secret") || endings.contains(where: whole.hasSuffix)
    }

    /// Its runs of ASCII letters in lower case. A capital letter after a small one starts a new word, and so does the `K` of `APIKey`.
    private static func words(of name: some Collection<UInt8>) -> [String] {
        let bytes = SecretText.decodingPercents(Array(name))
        var words: [[UInt8]] = [[]]
        for (index, byte) in bytes.enumerated() {
            let startsWord =
                byte.isCapital && index > 0
                && (bytes[index - 1].isSmall || index + 1 < bytes.count && bytes[index + 1].isSmall)
            if startsWord || !byte.isLetter { words.append([]) }
            if byte.isLetter { words[words.count - 1].append(byte | 0x20) }
        }
        return words.filter { !$0.isEmpty }.map { String(decoding: $0, as: UTF8.self) }
    }
}

extension UInt8 {
    fileprivate var isCapital: Bool { (0x41...0x5A).contains(self) }
    fileprivate var isSmall: Bool { (0x61...0x7A).contains(self) }
    fileprivate var isLetter: Bool { isCapital || isSmall }
}
