import APISubsystem
import AddressPolicy
import FleetModel
import Foundation
import MetricsTestKit
import Outbound
import Synchronization
import TestSupport
import Testing

extension ServerTests {
    @Suite("Cookies, charsets and names", .timeLimit(.minutes(30)))
    struct AnswerTests {
        private let url: String

        init() async throws { url = try await WebService.shared.value.url }

        @Test(
            "The methods of WebDAV are sent as they are, with and without a body",
            arguments: [("MKCOL", nil), ("PROPFIND", "<a/>")])
        func webDAV(_ method: String, _ body: String?) async throws {
            let parameters = RequestParameters(url: "\(url)/echo", method: method, body: body)
            try parameters.validate()
            let received = try ReceivedRequest(try await call(parameters))
            #expect(received.method == method && received.body == body ?? "")
        }

        @Test("The cookie of a login goes with its redirect, and not to the next job or another host")
        func login() async throws {
            try await withAPI { api async throws in
                func cookie(_ path: String) async throws -> String? {
                    let payload =
                        #"{"url": "\#(url)/\#(path)", "method": "POST", "form": {"a": "b"}, "follow_redirects": 1}"#
                    return try ReceivedRequest(try await api.call(payload: payload)).headers["cookie"]
                }
                #expect(try await cookie("to?cookie=id=7&url=/echo") == "id=7")
                #expect(try await cookie("to?url=/echo") == nil)
                #expect(
                    try await cookie("to?cookie=id=7&url=\(url.replacing("127.0.0.1", with: "localhost"))/echo") == nil)
            }
        }

        @Test("A POST to a URL that has moved fails, instead of becoming a GET")
        func moved() async throws {
            for path in ["to?status=301&url=/echo", "to?url=\(url.replacing("http:", with: "https:"))/to"] {
                let end = try await failure(
                    RequestParameters(url: "\(url)/\(path)", method: "POST", followRedirects: 1))
                #expect((end.kind, end.code) == (.permanent, "api.moved"))
            }
            let put = RequestParameters(
                url: "\(url)/to?status=301&url=/echo", method: "PUT", body: "a", followRedirects: 1)
            #expect(try ReceivedRequest(try await call(put)).body == "a")
        }

        private func answer(_ type: String, _ body: [UInt8], status: Int = 200, encoding: String? = nil) async throws
            -> RequestOutput
        {
            let lines = ["HTTP/1.1 \(status) Said", "Content-Type: \(type)", "Content-Length: \(body.count)"]
            return try await RawServer.with({ _ in .answer(lines, body) }) { server async throws in
                var parameters = RequestParameters(url: server.url)
                parameters.encoding = encoding
                return try await call(parameters)
            }
        }

        private static let texts: [(type: String, body: [UInt8], text: String)] = [
            ("text/plain; charset=ISO-8859-1", [0xE4, 0x80], "ä€"),
            ("text/csv;charset=latin1", [0xE4, 0x81], "ä\u{81}"),
            // These bytes are also valid UTF-8.
            ("text/plain; charset=windows-1252", [0xC3, 0xA4], "Ã¤"),
            (#"application/ld+json; a=b; Charset="Shift_JIS""#, [0x93, 0xFA], "日"),
            ("text/plain; charset=utf-16le", [0x61, 0], "a"), ("text/plain", [0xFE, 0xFF, 0, 0x61], "a"),
            ("text/html", Array("<meta charset='koi8-r'>".utf8) + [0xD1], "<meta charset='koi8-r'>я"),
            ("text/xml", Array(#"<?xml encoding="latin1"?>"#.utf8) + [0xE4], #"<?xml encoding="latin1"?>ä"#),
        ]

        @Test("A body is decoded from its declared charset")
        func charsets() async throws {
            for (type, body, text) in Self.texts {
                let output = try await answer(type, body)
                #expect((output.body, output.bytes, output.encodingError) == (text, body.count, nil), "\(type)")
                #expect(output.encoding != nil)
            }
            let end = try await failureOf { try await answer("text/plain; charset=latin1", [0xE4], status: 400) }
            #expect(end.message == "the server answered 400: ä")
        }

        @Test("A byte order mark is not part of the text, and a comment declares no charset")
        func marks() async throws {
            #expect(try await answer("application/json", [0xEF, 0xBB, 0xBF] + "{}".utf8).body == "{}")
            let page = #"<!-- <meta charset="koi8-r"> --><meta charset="latin1">"#
            #expect(try await answer("text/html", page.utf8 + [0xE4]).body == page + "ä")
        }

        @Test("The text of a part is sent in the charset of its type")
        func partCharset() async throws {
            let part = FormPart(name: "a", value: "a", contentType: "text/plain; charset=utf-16be")
            var parameters = RequestParameters(url: "\(url)/echo", method: "POST")
            parameters.multipart = [part]
            #expect(try ReceivedRequest(try await call(parameters)).body.utf8.contains("\r\n\0a\r\n".utf8))
        }

        @Test("A body that does not fit its charset keeps its bytes, and the output says so")
        func misfits() async throws {
            for type in ["text/plain; charset=utf-8", "text/plain; charset=ascii", "text/plain; charset=unheard-of"] {
                let output = try await answer(type, [0xE4])
                #expect((output.body, output.bodyBase64) == (nil, "5A=="))
                #expect(output.encodingError != nil)
            }
            let image = try await answer("image/png; charset=ISO-8859-1", [0xE4])
            #expect((image.bodyBase64, image.encodingError) == ("5A==", nil))
        }

        @Test("A job can name the encoding, and fails if the body does not have it")
        func named() async throws {
            #expect(try await answer("text/plain; charset=latin1", [0xC3, 0xA4], encoding: "utf-8").body == "ä")
            let end = try await failureOf { try await answer("text/plain", [0xE4], encoding: "utf-8") }
            #expect((end.kind, end.code) == (.permanent, "api.encoding"))
        }

        @Test(
            "Calls share the cache of names, and the address of each connection is still checked",
            arguments: [0, 3_600])
        func names(_ seconds: Int) async throws {
            let metrics = TestMetrics()
            let address = Mutex("127.0.0.1")
            let resolver = Resolver(lifetime: .seconds(seconds), metrics: metrics) { name in
                name == "shop.test" ? [IPAddress(address.withLock { $0 })].compactMap(\.self) : []
            }
            let api = APISubsystem(try localSettings(), resolver: resolver)
            let named = url.replacing("127.0.0.1", with: "shop.test")
            let request = RequestParameters(
                url: "\(named)/hops/1", headers: ["Connection": "close"], followRedirects: 1)
            func count(_ source: String) throws -> Int64 {
                try metrics.expectCounter("gaia_network_name_questions_total", [("source", source)]).totalValue
            }
            try await withCleanup {
                for _ in 0..<2 { #expect(try await api.call(request).body == "landed") }
                #expect(try [count("miss"), count("hit")] == (seconds == 0 ? [4, 0] : [1, 3]))
                address.withLock { $0 = "10.0.0.1" }
                _ = try await resolver.resolve("shop.test", fresh: true)
                #expect(try await api.failure(request).code == "api.address-refused")
                let end = try await api.failure(RequestParameters(url: "http://none.test/"))
                #expect((end.kind, end.code) == (.transient, "api.resolve"))
            } cleanup: {
                await api.close()
            }
        }

        @Test("A lookup that hangs ends with the call's time limit")
        func hangingLookup() async throws {
            let release = DispatchSemaphore(value: 0)
            let resolver = Resolver(lifetime: .zero, metrics: TestMetrics()) { _ in
                release.wait()
                return []
            }
            let api = APISubsystem(try localSettings(), resolver: resolver)
            let end = try await api.failure(RequestParameters(url: "http://slow.test/", timeoutMilliseconds: 20))
            #expect((end.kind, end.code) == (.transient, "api.timeout"))
            release.signal()
            await api.close()
        }

        @Test("A connection is closed after the idle time of the setting", .long)
        func idleTime() async throws {
            try await WebService.with { service async throws in
                let (echo, open) = (
                    RequestParameters(url: "\(service.url)/echo"), RequestParameters(url: "\(service.url)/open")
                )
                try await withAPI(try localSettings { $0.idleConnectionTimeout = noTimeLimit }) {
                    patient async throws in
                    try await withAPI(try localSettings { $0.idleConnectionTimeout = .seconds(1) }) {
                        hasty async throws in
                        for api in [patient, hasty] { _ = try await api.call(echo) }
                        // If the setting had no effect, the older connection would be closed first.
                        try await eventually("one connection is closed") { try await call(open).body == "2" }
                        try await eventually("the older one is left") { try await patient.call(open).body == "1" }
                    }
                }
            }
        }
    }
}
