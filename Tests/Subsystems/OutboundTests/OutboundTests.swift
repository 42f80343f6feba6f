import FleetModel
import Outbound
import Testing

@Suite("Credentials and HTTP statuses")
struct OutboundTests {
    private static let value = #"Pa55/w+rd%41 ä"&\\😀"#

    private func used(_ values: String...) -> UsedSecrets {
        values.reduce(into: UsedSecrets()) { $0.insert($1) }
    }

    /// - Parameter members: those of the entry `a`, as JSON. The secret is the value of `env`.
    private func store(_ members: String) throws -> CredentialStore {
        let entries = try SettingEntry.entries(json: #"{"a":{\#(members)}}"#)
        return try CredentialStore(try entries.map(CredentialDefinition.init)) { source in
            if case .variable(let name) = source { name } else { "hunter2-in-a-file" }
        }
    }

    @Test("A credential goes only to its origins")
    func origins() async throws {
        let store = try store(#""kind":"header","name":"A","file":"f","hosts":["Example.org","http://10.0.0.1:8080"]"#)
        func headers(_ origin: String) async -> [String: String]? {
            try? await JobCredentials(store: store).pageHeaders(["a"], for: [origin], beside: [])
        }
        for origin in ["https://example.org/a?b", "HTTPS://EXAMPLE.org:443", "http://10.0.0.1:8080/"] {
            #expect(await headers(origin) == ["A": "hunter2-in-a-file"], "\(origin)")
        }
        for origin in [
            "http://example.org/", "https://example.org:8443/", "https://a.example.org/",
            "https://example.org.evil.test/", "https://example.org@evil.test/", "https://evil.test/example.org",
            "http://10.0.0.1/",
        ] {
            #expect(await headers(origin) == nil, "\(origin)")
        }
        await store.close()
    }

    @Test(
        "A wrong entry is refused with its member, and no value is quoted",
        arguments: [
            (#""kind":"hunter2""#, "'a.kind' must be one of header, basic"),
            (#""kind":"basic","hosts":["h"]"#, "needs either 'file' or 'env'"),
            (#""kind":"basic","file":"f""#, "'a.hosts' must list who"),
            (#""kind":"basic","file":"f","host":"hunter2""#, "did you mean 'hosts'?"),
            (#""kind":"basic","file":"f","hosts":["*.example.org"]"#, "'a.hosts' must list hosts"),
            (#""kind":"basic","file":"f","hosts":["example.org/hunter2"]"#, "'a.hosts' must list hosts"),
            (#""kind":"basic","env":"hunter2","hosts":["h"]"#, "must have 8 to"),
            (#""kind":"basic","env":"hunter2\nhunter2","hosts":["h"]"#, "must be one line"),
            (#""kind":"header","name":"A","value":"hunter2","file":"f","hosts":["h"]"#, "must have {} once"),
            (#""kind":"header","name":"User-Agent","file":"f","hosts":["h"]"#, "other hosts can get"),
            (#""kind":"header","name":"Referer","file":"f","hosts":["h"]"#, "other hosts can get"),
            (#""kind":"query","name":"k","file":"f","hosts":["h"]"#, "'a.hosts' is not allowed here"),
            (#""kind":"query","name":"k","file":"f","url":"https://u:hunter2@h/""#, "'a.url' must be"),
            (#""kind":"query","name":"k","file":"f","url":"https://h/","parameters":["k"]"#, "own field"),
            (#""kind":"webhook","file":"f","hosts":["h"]"#, "must be whsec_"),
            (#""kind":"oauth2","file":"f","hosts":["h"],"client":"c""#, "'a.token_url' is missing"),
            (#""kind":"variable","name":"A=B","file":"f","commands":["c"]"#, "'a.name' must be"),
        ])
    func entries(_ members: String, _ problem: String) {
        let text = #expect(throws: InvalidSetting.self) { try store(members) }?.description ?? ""
        #expect(text.contains(problem) && !text.contains("hunter2"), "\(text)")
    }

    @Test(
        "A secret is found in each spelling, wherever a text is cut",
        arguments: [
            value, #"pa55/W+RD%41 ä"&\\😀"#, "Pa55%2Fw%2brd%2541+%C3%A4%22%26%5C%5C%F0%9F%98%80",
            #"Pa55\/w\u002Brd%41 \u00e4\"&\\\\\ud83d\ude00"#, #"Pa55&#x2F;w&#43;rd%41 ä&quot;&amp;\\&#128512;"#,
        ])
    func spellings(_ spelling: String) {
        let (secrets, before) = (used(Self.value), "50% P")
        let text = "\(before)\(spelling) \\ Pa55/"
        #expect(secrets.redacting(text) == "50% P[secret] \\ Pa55/")
        for cut in 1...spelling.utf16.count {
            let redacted = secrets.redacting(Array(text.utf8), keeping: before.count + cut)
            #expect(String(decoding: redacted, as: UTF8.self) == "50% P[secret]")
            #expect(secrets.prefix(before.count + cut, of: text) == before + spelling)
        }
        #expect(!secrets.occur(in: Array(text.utf8), before: before.count))
        #expect(!secrets.occur(in: String(spelling.dropLast())), "a part of a secret would let a job test guesses")
    }

    @Test("Secrets that overlap, and the lines of a long one, are redacted")
    func overlaps() {
        #expect(used("abcdefgh", "efghijkl").redacting("-abcdefghijkl-abcdefgh") == "-[secret]-[secret]")
        #expect(used("first line\nsecond line\n}").redacting("second line }") == "[secret] }")
    }

    @Test("Retry-After is throttling, unless the server has accepted a POST")
    func statuses() {
        let pause = Duration.seconds(7)
        let cases: [(status: Int, pause: Duration?, retried: [Int], hasEffect: Bool, kind: JobFailure.Kind)] = [
            (403, pause, [], true, .throttled(retryAfter: pause)), (403, .zero, [], false, .transient),
            (403, nil, [409], false, .permanent), (409, nil, [409], true, .transient),
            (500, pause, [], false, .throttled(retryAfter: pause)),
            (202, pause, [], false, .throttled(retryAfter: pause)),
            (202, pause, [], true, .permanent), (303, pause, [], true, .permanent),
            (202, pause, [202], true, .throttled(retryAfter: pause)),
        ]
        for (status, pause, retried, hasEffect, kind) in cases {
            #expect(StatusRules.kind(of: status, retryAfter: pause, retried: retried, hasEffect: hasEffect) == kind)
        }
    }
}
