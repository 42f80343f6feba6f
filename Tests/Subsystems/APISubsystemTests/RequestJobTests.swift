import APISubsystem
import FleetModel
import Foundation
import TestSupport
import Testing

@Suite("Parameters of api.request.v1")
struct RequestParametersTests {
    private func flaw(_ payload: String) async throws -> String? {
        let definition = try await definition(RequestParameters.type)
        do throws(InvalidParameters) {
            _ = try definition.prepare(Array(payload.utf8))
            return nil
        } catch {
            return error.description
        }
    }

    @Test(
        "Valid parameters are accepted",
        arguments: [
            #"{"url":"http://example.org"}"#, #"{"url":"HTTPS://example.org/a?b#c"}"#,
            #"{"url":"http://h","method":"DELETE","headers":{"Accept":"text/plain"},"body":"ä","timeout_ms":1,"expected_status":[404]}"#,
            #"{"url":"http://h","method":null,"headers":null,"body":null,"timeout_ms":null,"expected_status":null}"#,
            #"{"url":"http://h","timeout_ms":3600000,"expected_status":[100,599],"headers":{}}"#,
            #"{"url":"http://h","other":null}"#,
            #"{"url":"http://h","method":"GET","json":{"a":[1,2.5,null,true,"x",{}]},"follow_redirects":20,"response":"file","file":"data:a/b"}"#,
            #"{"url":"http://h","method":"PUT","json":null,"body":"b","response":"auto","follow_redirects":0}"#,
        ])
    func valid(_ payload: String) async throws { #expect(try await flaw(payload) == nil) }

    @Test(
        "Invalid parameters are refused, and the error names the member",
        arguments: [
            ("{}", "'url' is missing"), (#"{"url":5}"#, "'url' is not of type string"),
            (#"{"url":null}"#, "'url' must not be null"),
            (#"{"url":""}"#, "'url' must start with http:// or https://"),
            (#"{"url":"example.org"}"#, "'url' must start"),
            (#"{"url":"ftp://h"}"#, "'url' must start"), (#"{"url":"file:///etc/passwd"}"#, "'url' must start"),
            (#"{"url":"httpx://h"}"#, "'url' must start"), (#"{"url":" http://h"}"#, "'url' must start"),
            (#"{"url":"http://h","method":"get"}"#, "'method' must be one of GET"),
            (#"{"url":"http://h","file":"data:in/"}"#, "'file' is not a valid path: 'data:in/' ends with a slash"),
            (#"{"url":"http://h","method":"CONNECT"}"#, "'method' must be"),
            (#"{"url":"http://h","headers":["a"]}"#, "'headers' is not of type object"),
            (#"{"url":"http://h","headers":{"a":1}}"#, "'headers.a' is not of type string"),
            (#"{"url":"http://h","body":{}}"#, "'body' is not of type string"),
            (#"{"url":"http://h","timeout_ms":0}"#, "'timeout_ms' must be from 1 to 3600000"),
            (#"{"url":"http://h","timeout_ms":3600001}"#, "'timeout_ms' must be from 1"),
            (#"{"url":"http://h","timeout_ms":"5"}"#, "'timeout_ms' is not of type integer"),
            (#"{"url":"http://h","expected_status":[]}"#, "'expected_status' must list"),
            (#"{"url":"http://h","expected_status":[99]}"#, "'expected_status' must list"),
            (#"{"url":"http://h","expected_status":[200,600]}"#, "'expected_status' must list"),
            (#"{"url":"http://h","expected_status":200}"#, "'expected_status' is not of type Array"),
            (#"{"url":"http://h","follow_redirects":21}"#, "'follow_redirects' must be from 0 to 20"),
            (#"{"url":"http://h","follow_redirects":-1}"#, "'follow_redirects' must be"),
            (#"{"url":"http://h","body":"a","json":{}}"#, "'body' and 'json' are both set"),
            (#"{"url":"http://h","json":{}}"#, "'json' needs a 'method'"),
            (#"{"url":"http://h","method":"HEAD","body":""}"#, "a HEAD request has no body"),
            (#"{"url":"http://h","method":"HEAD","file":"data:a"}"#, "the response to HEAD has no body"),
            (#"{"url":"http://h","headers":{"Host":"a","host":"b"}}"#, "'headers' has Host more than once"),
            (#"{"url":"http://h","headers":{"a":[["b"]]}}"#, "'headers.a' is not of type string"),
            (#"{"url":"http://h","encoding":"runes"}"#, "'encoding' must be one of utf-8"),
            (#"{"url":"http://h","encoding":"latin1","file":"data:a"}"#, "'encoding' needs 'response': 'inline'"),
            (#"{"url":"http://h","method":"PUT","form":{"a":"\ud800"}}"#, "a string has half of a surrogate pair"),
            (#"{"url":"http://h","method":"PUT","form":{"\ud800":""}}"#, "a string has half of a surrogate pair"),
            (#"{"url":"http://h","method":"PUT","body_base64":"a b"}"#, "'body_base64' is not valid Base64"),
            (#"{"url":"http://h","method":"PUT","body_file":"/etc/passwd"}"#, "'body_file' is not a valid path"),
            (
                #"{"url":"http://h","method":"PUT","body":"日","headers":{"Content-Type":"a/b;charset=latin1"}}"#,
                "'body' does not fit the charset"
            ),
            (#"{"url":"http://h","method":"PUT","multipart":[]}"#, "'multipart' must have at least one"),
            (#"{"url":"http://h","method":"PUT","multipart":[{"name":"a"}]}"#, "'multipart[0]' must have exactly one"),
            (
                #"{"url":"http://h","method":"PUT","multipart":[{"name":"a","value":"","content_type":"a\r\nb"}]}"#,
                "'multipart[0].content_type' must not"
            ),
            (
                #"{"url":"http://h","method":"PUT","multipart":[{"name":"a","value":""}],"headers":{"Content-Type":"a/b"}}"#,
                "with 'multipart', a header Content-Type must"
            ),
            (#"{"url":"http://h","response":"disk"}"#, "'response'"),
            (#"{"url":"http://h","response":"inline","file":"data:a"}"#, "'file' has no effect"),
            (#"{"url":"http://h","file":"/etc/passwd"}"#, "'file' is not a valid path"),
            (#"{"url":"http://h","file":"data:../a"}"#, "'file' is not a valid path"),
            (
                #" {"url":"http://h","credential":"a"}"#,
                "'credential' is not allowed; the closest name is 'credentials'"
            ),
            ("[]", "the payload is not of type object"),
        ])
    func invalid(_ payload: String, _ expected: String) async throws {
        let flaw = try await flaw(payload) ?? "taken"
        #expect(flaw.hasPrefix(expected), "\(flaw)")
    }

    @Test("The schema has every member, and only the URL is required")
    func schema() async throws {
        let definition = try await definition(RequestParameters.type)
        let text = definition.schema.document(title: definition.type.name, summary: definition.summary)
        let tree = try #require(try JSONSerialization.jsonObject(with: Data(text.utf8)) as? [String: Any])
        let members = try #require(tree["properties"] as? [String: Any])
        #expect(
            Set(members.keys) == [
                "url", "method", "headers", "body", "json", "timeout_ms", "expected_status", "follow_redirects",
                "response", "file", "credentials", "form", "retry_status", "body_base64", "body_file", "multipart",
                "encoding", "idempotent",
            ])
        #expect(tree["required"] as? [String] == ["url"])
        #expect(tree["title"] as? String == "api.request.v1")
        var whole = try RequestParameters(
            url: "http://h", method: "GET", headers: [:], body: "", json: RawJSON("null"), timeoutMilliseconds: 1,
            expectedStatus: [200], followRedirects: 1, response: .file, file: "data:a", idempotent: true)
        (whole.credentials, whole.form, whole.retryStatus) = ([], [:], [409])
        (whole.bodyBase64, whole.bodyFile, whole.multipart, whole.encoding) = ("", "data:a", [], "utf-8")
        let payload = try JSONEncoder().encode(whole)
        let written = try #require(try JSONSerialization.jsonObject(with: payload) as? [String: Any])
        #expect(Set(written.keys) == Set(members.keys), "the encoded members are those of the schema")
    }
}

extension ServerTests {
    @Suite("Calls of api.request.v1", .timeLimit(.minutes(30)))
    struct RequestCallTests {
        private let url: String

        init() async throws { url = try await WebService.shared.value.url }

        @Test("A call has the method, headers and body, and the job's key as idempotency key")
        func request() async throws {
            let asked = try ReceivedRequest(
                try await call(
                    RequestParameters(
                        url: "\(url)/echo", method: "POST", headers: ["X-A": "1", "Content-Type": "text/plain"],
                        body: "ä\n"
                    ),
                    traceparent: "00-1-2-01"))
            #expect((asked.method, asked.body) == ("POST", "ä\n"))
            #expect((asked.headers["x-a"], asked.headers["content-type"]) == ("1", "text/plain"))
            #expect(asked.headers["idempotency-key"] == "order-17")
            #expect(asked.headers["traceparent"] == "00-1-2-01")
            #expect(try ReceivedRequest(try await call(RequestParameters(url: "\(url)/echo"))).method == "GET")
        }

        @Test(
            "An idempotency key in the parameters is not replaced, whatever its case",
            arguments: ["Idempotency-Key", "idempotency-KEY"])
        func ownKey(_ name: String) async throws {
            let asked = try ReceivedRequest(
                try await call(
                    RequestParameters(url: "\(url)/echo", headers: [name: "mine", "TraceParent": "t"]),
                    traceparent: "other"
                ))
            #expect(asked.headers["idempotency-key"] == "mine")
            #expect(asked.headers["traceparent"] == "t")
        }

        @Test("The output has status, headers, body and its size")
        func output() async throws {
            let output = try await call(RequestParameters(url: "\(url)/bytes/5"))
            #expect((output.status, output.body, output.bodyBase64, output.bytes) == (200, "xxxxx", nil, 5))
            #expect(output.headers["content-length"] == ["5"])
            #expect(output.durationMilliseconds >= 0)
            let twice = try await call(RequestParameters(url: "\(url)/headers"))
            #expect(twice.headers["x-one"] == ["a", "b"])
            #expect((twice.body, twice.bytes) == ("", 0))
        }

        @Test("A body that is not text is returned in Base64")
        func binary() async throws {
            let output = try await call(RequestParameters(url: "\(url)/binary"))
            #expect((output.body, output.bodyBase64, output.bytes) == (nil, "AP/+QQ==", 4))
        }

        @Test("An expected status means success, and 200 can be unexpected")
        func expectedStatus() async throws {
            #expect(
                try await call(RequestParameters(url: "\(url)/status/404", expectedStatus: [200, 404])).status == 404)
            #expect(
                try await call(RequestParameters(url: "\(url)/status/503?after=9", expectedStatus: [503])).status == 503
            )
            #expect(try await call(RequestParameters(url: "\(url)/status/299")).status == 299)
            let end = try await failure(RequestParameters(url: "\(url)/bytes/1", expectedStatus: [201]))
            #expect((end.kind, end.code) == (.permanent, "api.200"))
        }

        @Test("Errors of the request are permanent", arguments: [400, 401, 403, 404, 409, 410, 422, 302])
        func permanent(_ status: Int) async throws {
            let end = try await failure(RequestParameters(url: "\(url)/status/\(status)"))
            #expect((end.kind, end.code) == (.permanent, "api.\(status)"))
            #expect(end.message == "the server answered \(status): the kitchen is closed")
        }

        @Test("Errors that can pass are transient", arguments: [408, 425, 429, 500, 502, 503, 504, 599])
        func transient(_ status: Int) async throws {
            let end = try await failure(RequestParameters(url: "\(url)/status/\(status)"))
            #expect((end.kind, end.code) == (.transient, "api.\(status)"))
        }

        @Test("A job waits as long as Retry-After says", arguments: [403, 429, 503])
        func throttled(_ status: Int) async throws {
            let end = try await failure(RequestParameters(url: "\(url)/status/\(status)?after=7"))
            #expect((end.kind, end.code) == (.throttled(retryAfter: .seconds(7)), "api.\(status)"))
        }

        @Test("After an invalid Retry-After, the job is retried as usual")
        func oddPause() async throws {
            #expect(try await failure(RequestParameters(url: "\(url)/status/429?after=soon")).kind == .transient)
            #expect(try await failure(RequestParameters(url: "\(url)/status/403?after=0")).kind == .transient)
        }

        @Test("A job can name more statuses to retry", arguments: [202, 409])
        func retryStatus(_ status: Int) async throws {
            var parameters = RequestParameters(url: "\(url)/status/\(status)", method: "POST")
            parameters.retryStatus = [202, 409]
            #expect(try await failure(parameters).kind == .transient)
        }

        @Test("A refused connection is transient")
        func refusedConnection() async throws {
            let port = try LoopbackSocket.bound()
            let end = try await failure(RequestParameters(url: "http://127.0.0.1:\(port.port)/"))
            #expect((end.kind, end.code) == (.transient, "api.connect"))
            withExtendedLifetime(port) {}
        }

        @Test("A timeout is transient")
        func timeout() async throws {
            let end = try await failure(RequestParameters(url: "\(url)/silence", timeoutMilliseconds: 50))
            #expect((end.kind, end.code) == (.transient, "api.timeout"))
        }

        @Test(
            "A response of the maximum size is accepted; one more byte fails permanently, and the error names the setting"
        )
        func oversize() async throws {
            #expect(try await call(RequestParameters(url: "\(url)/bytes/1000")).bytes == 1_000)
            let end = try await failure(RequestParameters(url: "\(url)/bytes/1001"))
            #expect((end.kind, end.code) == (.permanent, "api.response-too-large"))
            #expect(end.message.contains("larger than 1000 bytes, the limit for results (api.response_bytes)"))
        }

        @Test("An error response with a long body still fails by its status")
        func oversizeFailure() async throws {
            for path in ["bytes/5000", "bytes/5000000", "endless"] {
                let end = try await failure(
                    RequestParameters(url: "\(url)/\(path)?status=503", timeoutMilliseconds: 240_000))
                #expect((end.kind, end.code) == (.transient, "api.503"))
                #expect(end.message.count < 1_000)
            }
        }

        @Test("JSON has the content type for JSON, unless 'headers' has another one")
        func json() async throws {
            let value = try RawJSON(#"{"id": 9007199254740993, "list": [null, 0.5]}"#)
            var asked = try ReceivedRequest(
                try await call(RequestParameters(url: "\(url)/echo", method: "POST", json: value)))
            #expect(asked.body == #"{"id":9007199254740993,"list":[null,0.5]}"#)
            #expect(asked.headers["content-type"] == "application/json")
            asked = try ReceivedRequest(
                try await call(
                    RequestParameters(
                        url: "\(url)/echo", method: "POST", headers: ["content-type": "application/ld+json"],
                        json: RawJSON(#""a b""#))))
            #expect((asked.headers["content-type"], asked.body) == ("application/ld+json", #""a b""#))
        }

        @Test("JSON is sent unchanged, with all digits and escapes")
        func exactJSON() async throws {
            let json = #"{"half":"\ud800","id":12345678901234567890,"large":1e400,"price":1.50,"u":"\u00fc\/"}"#
            let payload = #"{"url": "\#(url)/echo", "method": "POST", "json": \#(json)}"#
            let text = try await withAPI { subsystem in
                let definition = try #require(subsystem.definitions.first { $0.type == RequestParameters.type })
                return try await definition.prepare(Array(payload.utf8))(context())
            }
            #expect(try ReceivedRequest(JSONDecoder().decode(RequestOutput.self, from: Data(text.utf8))).body == json)
        }

        @Test("Redirects are followed up to the limit, and the output has the final URL")
        func redirects() async throws {
            let output = try await call(RequestParameters(url: "\(url)/hops/3", followRedirects: 3))
            #expect((output.status, output.body, output.finalURL) == (200, "landed", "\(url)/hops/0"))
            #expect(try await call(RequestParameters(url: "\(url)/bytes/1", followRedirects: 3)).finalURL == nil)
            let end = try await failure(RequestParameters(url: "\(url)/hops/4", followRedirects: 3))
            #expect((end.kind, end.code) == (.permanent, "api.too-many-redirects"))
        }

        @Test("Forbidden headers fail permanently")
        func badHeaders() async throws {
            let end = try await failure(RequestParameters(url: "\(url)/echo", headers: ["X-A": "a\r\nX-B: b"]))
            #expect((end.kind, end.code) == (.permanent, "api.bad-request"))
        }

        @Test("A call that a stopping worker interrupts is retried by another worker")
        func closed() async throws {
            #expect(try await failure(RequestParameters(url: "\(url)/echo"), closed: true).kind == .transient)
        }

        @Test("A cancelled call ends at once as cancelled")
        func cancelled() async throws {
            let url = url
            let task = Task { try await failure(RequestParameters(url: "\(url)/silence")) }
            task.cancel()
            let end = try await task.value
            #expect((end.kind, end.code) == (.transient, "cancelled"))
        }
    }
}
