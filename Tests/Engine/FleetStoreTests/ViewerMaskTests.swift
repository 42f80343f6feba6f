import FleetModel
import FleetStore
import Testing

@Suite("What viewers do not see")
struct ViewerMaskTests {
    @Test(
        "Credentials are hidden at any depth, also in a text that is cut or is not JSON",
        arguments: [
            (
                #"{"calls": [{"headers": {"AUTHORIZATION": "s"}}]}"#,
                #"{"calls":[{"headers":{"AUTHORIZATION":"(hidden)"}}]}"#
            ),
            (#"{"X-Api-\u004bey":"s","Idempotency-Key":"k"}"#, #"{"X-Api-\u004bey":"(hidden)","Idempotency-Key":"k"}"#),
            (#"[{"session_id":7},{"session_id":"s"}]"#, #"[{"session_id":7},{"session_id":"(hidden)"}]"#),
            (#"{"cookies":[{"value":"s"},1],"n":1.50}"#, #"{"cookies":"(hidden)","n":1.50}"#),
            (#"["-H","Private-Token: s","a: b",""]"#, #"["-H","Private-Token: (hidden)","a: b",""]"#),
            (#"[["Cookie","s"],["a","token"],"b"]"#, #"[["Cookie","(hidden)"],["a","token"],"b"]"#),
            (#"["{\"Cookie\": \"s\"}","{\"a\": 1}"]"#, #"["{\"Cookie\":\"(hidden)\"}","{\"a\": 1}"]"#),
            (#"{"url":"https://a:s@h/p?x=1&token=s&y=2"}"#, #"{"url":"https://(hidden)@h/p?x=1&token=(hidden)&y=2"}"#),
            (#"{"a":1,"Cookie":"sec"#, #"{"a":1…"#), (#"{"value":"s","na"#, #"{"value":"(hidden)"…"#),
            ("{'Authorization': 's'}", "{…"), ("not JSON", "not JSON"), ("a=1&pwd=s", "a=1&pwd=(hidden)"),
            (#"{"stdout":"\u001b[36mpassword\u001b[0m=s"}"#, #"{"stdout":"password=(hidden)"}"#),
            ("login\u{1B}[20Gpwd=s", "login pwd=(hidden)"),
            (#"{"a":1,"stdout":"\u001b[36mpassword\u001b[0m=sec"#, #"{"a":1…"#),
        ])
    func masking(_ text: String, _ shown: String) { #expect(ViewerMask.json(text) == shown) }

    @Test(
        "A name counts in any spelling",
        arguments: [
            "password", "PASSWORD", "Passwd", "pwd", "newPassword2", "password_confirmation", "user[password]",
            "clientSecret",
            "client_secret", "secret", "apiKey", "APIKey", "API Key", "accessToken", "refreshtoken", "GH_TOKEN",
            "token_value",
            #"p\u0061ssword"#, "pass%77ord", "private_key", "AWS_SECRET_ACCESS_KEY", "pin", "db.pass", "sessionId",
            "auth",
            "SECRET_KEY_BASE", "PassWord",
        ])
    func names(_ name: String) {
        for json in [
            #"{"a":[{"\#(name)":"hunter2"}]}"#, #"{"\#(name)":{"a":["hunter2"]}}"#, #"[["\#(name)","hunter2"]]"#,
            #"{"value":"hunter2","name":"\#(name)"}"#, #"{"body":"a=1&\#(name)=hunter2"}"#,
            #"{"body":"{\"\#(name)\":\"hunter2\"}"}"#, #"{"error":"got {\"\#(name)\": \"a hunter2\"} back"}"#,
        ] {
            let shown = ViewerMask.json(json)
            #expect(!shown.contains("hunter2") && (try? RawJSON(shown)) != nil, "\(json) gives \(shown)")
        }
    }

    @Test(
        "A secret in a text is hidden, in a log and in a string",
        arguments: [
            "password: |\n  hunter2", "mysql -u ada -phunter2", "password=correct horse hunter2", "X-Session: hunter2",
            "postgres://app:hunter2@db/app", "amqp://app:a/hunter2@broker", "https://hunter2hunter2hunter2@example.org",
            "https://example.org/?key=hunter2", "https://example.org/#access_token=hunter2",
            "https://s3/f?X-Amz-Signature=hunter2", "https://a/?next=https%3A%2F%2Fb%2F%3Ftoken%3Dhunter2",
            "https://hooks.slack.com/services/T0/B0/hunter2", "Bearer hunter2", "sent Basic hunter2== to it",
            "curl -u ada:hunter2 url", "mysql --password hunter2", "--api-key=hunter2", "export TOKEN='a hunter2'",
            "Host=db;Password=hunter2", "a: 1\npassword: two hunter2\nb: 2", "<a><password>hunter2</password></a>",
            #"<input name="csrf_token" value="hunter2">"#, "form-data; name=\"password\"\r\n\r\nhunter2\r\n--x",
            "ghp_hunter2hunter2hunter2", "use sk_live_hunter2hunter2hunter2.", "eyJhbGciOiJIUzI1NiJ9.e30.hunter2",
            "-----BEGIN RSA PRIVATE KEY-----\nhunter2\n-----END RSA PRIVATE KEY-----", #"{'password': 'a\'hunter2'}"#,
        ])
    func texts(_ text: String) {
        #expect(!ViewerMask.text(text).contains("hunter2"))
        #expect(!ViewerMask.json(JSONValue.object([text: .array([.string(text)])]).text()).contains("hunter2"))
    }

    @Test(
        "So are typed text, arguments, and secrets in Base64",
        arguments: [
            ##"{"steps":[{"text":"hunter2","do":"type","selector":"#p"}]}"##, #"["-u","ada:hunter2"]"#,
            #"{"json":{"credentials":["hunter2"]}}"#,
            #"["--password","hunter2"]"#, #"{"credentials":{"user":"hunter2"}}"#, #"{"credential":"ada:hunter2"}"#,
            #"{"credentials":["ghp_hunter2hunter2hunter2"]}"#, #"{"body_base64":"cHdkPXMg","hunter":"2"}"#,
        ])
    func others(_ json: String) {
        let shown = ViewerMask.json(json)
        #expect(!shown.contains("hunter2") && shown.contains("(hidden)"), "\(shown)")
    }

    @Test(
        "What is no secret stays as it is",
        arguments: [
            #"{"credentials":["github-token","billing"],"key":"order-17","idempotency_key":"k"}"#,
            ##"{"do":"type","selector":"#password","credential":"admin"}"##, #"{"kind":"token","n":1e3}"#,
            #"{"max_tokens":5,"author":"Ada","passenger":"Bo","secretary":"Cy","has_password":true}"#,
            #"["https://example.org:8080/@ada?page=2","ssh://git@example.org","Basic authentication failed","\u00e9"]"#,
        ])
    func unchanged(_ json: String) { #expect(ViewerMask.json(json) == json) }

    @Test("A very deep document is hidden from some depth on")
    func deep() {
        let json = String(repeating: "[", count: 20_000) + #"{"pwd":"hunter2"}"# + String(repeating: "]", count: 20_000)
        #expect(ViewerMask.json(json).utf8.count == 210)
    }
}
