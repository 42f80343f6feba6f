import FleetModel
import Outbound
import Testing

@Suite("Secrets and HTTP statuses")
struct OutboundTests {
    private static let value = "Pa55/w+rd%41"
    private static let otherValues = [
        "env:SHORT": "short", "env:UMLAUT": "hunter2-ä", "env:CONTROL": "a\tb\r\nc\u{8}\u{c}d",
    ]

    private func secrets(_ entries: String...) throws -> Secrets {
        try Secrets(entries) { Self.otherValues[$0] ?? Self.value }
    }

    @Test("A secret goes only to its origins and programs")
    func targets() throws {
        let secrets = try secrets("s=env:S Example.org http://10.0.0.1:8080 /usr/bin/gh")
        func code(_ target: String, _ template: String = "Bearer {s}") -> String? {
            do throws(JobFailure) {
                let all = try secrets.adding(["A": template], to: ["B": "{s}"], for: target)
                #expect(all == ["A": "Bearer \(Self.value)", "B": "{s}"])
                return nil
            } catch {
                return error.code
            }
        }
        for target in ["https://example.org/a?b", "HTTPS://EXAMPLE.org:443", "http://10.0.0.1:8080/", "/usr/bin/gh"] {
            #expect(code(target) == nil, "\(target)")
        }
        for target in [
            "http://example.org/", "https://example.org:8443/", "https://a.example.org/",
            "https://example.org.evil.test/",
            "https://example.org@evil.test/", "https://evil.test/example.org", "http://10.0.0.1/", "/usr/bin/gh2",
        ] {
            #expect(code(target) == "secret.not-allowed", "\(target)")
        }
        #expect(code("/usr/bin/gh", "{t}") == "secret.unknown")
    }

    @Test(
        "A wrong entry is refused, and a value in it is not quoted",
        arguments: [
            "s=hunter2-hunter2 example.org", "s=env:S", "s=env:SHORT example.org", "s=env:S *.example.org",
            "s=env:S example.org/path", "s=env:S ftp://example.org", "first=env:S example.org",
            "s=env:UMLAUT example.org",
        ])
    func entries(_ entry: String) {
        let error = #expect(throws: InvalidSetting.self) { try secrets("first=env:S /bin/a", entry) }
        #expect(error?.description.contains("hunter2") == false)
    }

    @Test("A job cannot put a secret where another host could get it")
    func headers() throws {
        try Secrets.check(["Authorization": "Bearer {s}"], headers: ["Accept": "*/*"])
        for (templates, headers) in [
            (["User-Agent": "{s}"], [:]), (["A": "{s}"], ["host": "evil.test"]), (["A": "{s}"], ["a": "b"]),
            (["A": "s"], [:]), (["A": "{s}{s}"], [:]), (["Referer": "{s}"], [:]),
        ] {
            #expect(throws: InvalidParameters.self) { try Secrets.check(templates, headers: headers) }
        }
    }

    @Test(
        "A secret is masked in each spelling, wherever the pieces end",
        arguments: [value, "pa55/W+RD%41", "Pa55%2Fw%2brd%2541", #"Pa55\/w\u002Brd%41"#, value + value])
    func masks(_ spelling: String) throws {
        let mask = try secrets("s=env:S /bin/a").mask
        let bytes = Array("50% P\(spelling) \\ Pa55/".utf8)
        let expected = Array("50% P\(String(repeating: "*", count: spelling.count)) \\ Pa55/".utf8)
        for cut in 0...bytes.count {
            let stream = SecretMask.Stream(mask)
            #expect(stream.pass(bytes[..<cut]) + stream.pass(bytes[cut...]) + stream.finish() == expected)
        }
    }

    @Test("A secret with control characters is masked in JSON")
    func controlCharacters() throws {
        let mask = try secrets("s=env:CONTROL /bin/a").mask
        #expect(mask(#"a\tb\r\nc\b\fd"#) == String(repeating: "*", count: 14))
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
