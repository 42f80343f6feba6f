import APISubsystem
import CurlClient
import FleetModel
import Synchronization
import TestSupport
import Testing

extension ServerTests {
    @Suite("Misbehaving hosts, and failures of the worker's machine", .timeLimit(.minutes(30)))
    struct HostileAnswerTests {
        @Test(
            "An invalid response fails the call, and the error says why",
            arguments: [
                (
                    ["HTTP/1.1 200 OK", "Content-Length: 5", "Content-Length: 2"], JobFailure.Kind.permanent,
                    "api.bad-answer"
                ),
                (["HTTP/1.1 101 Switching Protocols"], .permanent, "api.bad-answer"),
                (["HTTP/1.1 200 OK", "X: \(String(repeating: "x", count: 200_000))"], .permanent, "api.too-large"),
                (["HTTP/1.1 200 OK", "Content-Encoding: gzip", "Content-Length: 5"], .transient, "api.interrupted"),
            ])
        func unreliable(_ lines: [String], _ kind: JobFailure.Kind, _ code: String) async throws {
            // The start of a gzip header.
            let answer = [UInt8].answer(lines, [0x1f, 0x8b, 8, 0, 0])
            try await RawServer.with({ _ in answer }) { server async throws in
                try await withAPI { api async throws in
                    let end = try await api.failure(RequestParameters(url: server.url))
                    #expect((end.kind, end.code) == (kind, code), "\(end)")
                }
            }
        }

        @Test(
            "A Retry-After of zero or in the past does not cause extra calls"
        )
        func noPause() async throws {
            for value in ["0", "Wed, 21 Oct 2015 07:28:00 GMT"] {
                let answer = [UInt8].answer(["HTTP/1.1 429 Slow", "Retry-After: \(value)", "Content-Length: 0"])
                try await RawServer.with({ _ in answer }) { server async throws in
                    let limits = InMemoryLimits()
                    try await withAPI { api async throws in
                        let end = try await api.failure(RequestParameters(url: server.url), context(limits: limits))
                        #expect((end.kind, end.code) == (.transient, "api.429"))
                        #expect(limits.closed.isEmpty)
                    }
                }
            }
        }

        @Test("A Retry-After of years stops the fleet's calls for an hour")
        func endlessPause() async throws {
            let answer = [UInt8].answer(
                ["HTTP/1.1 503 Gone", "Retry-After: Fri, 31 Dec 2199 23:59:59 GMT", "Content-Length: 0"])
            try await RawServer.with({ _ in answer }) { server async throws in
                let limits = InMemoryLimits()
                try await withAPI { api async throws in
                    let end = try await api.failure(RequestParameters(url: server.url), context(limits: limits))
                    #expect(end.kind == .throttled(retryAfter: .seconds(3_600)))
                    let pause = try #require(limits.closed.first { $0.key.hasPrefix("api.pause.127.0.0.1.") }?.value)
                    #expect(pause > .seconds(1_800) && pause <= .seconds(3_600))
                }
            }
        }

        @Test("A name that does not exist does not affect calls to other hosts")
        func unknownName() async throws {
            let url = try await WebService.shared.value.url
            let settings = try localSettings { $0.breaker.callsMin = 2 }
            try await withAPI(settings) { api async throws in
                for _ in 0..<5 {
                    let unknown = "http://\(String(repeating: "x", count: 64)).invalid/"
                    #expect(try await api.failure(RequestParameters(url: unknown)).code != "api.system")
                    #expect(try await api.call(RequestParameters(url: "\(url)/echo")).status == 200)
                }
            }
        }

        @Test("Missing resources of this machine do not count as failures of the host")
        func ownFailure() async throws {
            let settings = try localSettings { settings in
                settings.breaker.callsMin = 2
                settings.caFile = "/nonexistent"
            }
            let port = try LoopbackSocket.listening()
            try await withAPI(settings) { api async throws in
                for _ in 0..<5 {
                    let end = try await api.failure(RequestParameters(url: "https://127.0.0.1:\(port.port)/"))
                    #expect((end.kind, end.code) == (.transient, "api.system"), "\(end)")
                }
                #expect(api.breakers.isEmpty)
            }
            withExtendedLifetime(port) {}
        }
    }
}

@Suite("Fuzz: web servers")
struct WebServerFuzzTests {
    @Test("Whatever a host sends, the call ends with an output or an error code, and the next one succeeds")
    func fuzz() async throws {
        let good = [UInt8].answer(["HTTP/1.1 200 OK", "Content-Length: 2"], Array("ok".utf8))
        let heads = [
            ["HTTP/1.1 200 OK", "Content-Length: 5"], ["HTTP/1.1 200 OK", "Transfer-Encoding: chunked"],
            ["HTTP/1.1 200 OK", "Content-Encoding: gzip", "Content-Type: text/plain; charset=utf-8"],
            ["HTTP/1.1 100 Continue", "", "HTTP/1.1 201 Created", "Location: /a"], ["HTTP/1.0 204 None", "Date: x"],
            ["HTTP/1.1 429 Slow", "Retry-After: 1"],
            ["HTTP/1.1 503 Gone", "Retry-After: Wed, 21 Oct 2015 07:28:00 GMT"],
        ]
        let bodies =
            ["hello", "5\r\nhello\r\n0\r\n\r\n", #"{"a":1}"#].map { Array($0.utf8) } + [[0x1f, 0x8b, 8, 0, 0, 0, 0, 0]]
        let words = [
            "\r\n", "\n", "\r", "\0", ":", " ", ",", ";", "-1", "0", "99999999999999999999", "FFFFFFFFFFFFFFFF\r\n",
            "HTTP/1.1 ",
            "HTTP/2 ", "101", "304", "999", "Content-Length: ", "Transfer-Encoding: chunked",
            "Content-Encoding: deflate",
            "Connection: Upgrade", "Retry-After: ", "Set-Cookie: ", "é",
        ]
        let answer = Mutex(good)
        try await RawServer.with({ _ in answer.withLock { $0 } }) { server async throws in
            let settings = try localSettings { $0.breaker.failurePercent = 0 }
            try await withAPI(settings) { api async throws in
                try await Fuzz.check("HTTP answers", 1_000) { random in
                    let bytes = random.mutated(
                        [UInt8].answer(random.pick(heads), random.pick(bodies)), words: words.map { Array($0.utf8) })
                    answer.withLock { $0 = bytes }
                    let shown = String(decoding: bytes, as: UTF8.self).debugDescription
                    do { _ = try await api.call(RequestParameters(url: server.url)) } catch {
                        let end = JobFailure(error)
                        try Fuzz.demand(
                            end.code.hasPrefix("api.") && end.code != "api.system", "\(end) after \(shown)")
                    }
                    answer.withLock { $0 = good }
                    let next = try await api.call(RequestParameters(url: server.url))
                    try Fuzz.demand(next.body == "ok", "\(next) after \(shown)")
                }
            }
        }
    }
}
