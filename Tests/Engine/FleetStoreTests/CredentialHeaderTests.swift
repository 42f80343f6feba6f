import FleetStore
import Testing

@Suite("Credential headers")
struct CredentialHeaderTests {
    @Test(
        "They are masked at any depth, also in a text that is cut or is not JSON",
        arguments: [
            (
                #"{"calls": [{"headers": {"AUTHORIZATION": "s"}}]}"#,
                #"{"calls":[{"headers":{"AUTHORIZATION":"(hidden)"}}]}"#
            ),
            (#"{"X-Api-\u004bey":"s","Idempotency-Key":"k"}"#, #"{"X-Api-\u004bey":"(hidden)","Idempotency-Key":"k"}"#),
            (#"{"cookies":[{"value":"s"},1],"n":1.50}"#, #"{"cookies":"(hidden)","n":1.50}"#),
            (#"["-H","Private-Token: s","a: b",""]"#, #"["-H","Private-Token: (hidden)","a: b",""]"#),
            (#"{"GH_TOKEN":"s","X_API_KEY":"s"}"#, #"{"GH_TOKEN":"(hidden)","X_API_KEY":"(hidden)"}"#),
            (#"[["Cookie","s"],["a","token"],"b"]"#, #"[["Cookie","(hidden)"],["a","token"],"b"]"#),
            (#"{"kind":"token","n":1}"#, #"{"kind":"token","n":1}"#),
            (#"["{\"Cookie\": \"s\"}","{\"a\":1}"]"#, #"["(hidden)","{\"a\":1}"]"#),
            (#"{"a":1,"Cookie":"sec"#, #"{"a":1,"Cookie":"(hidden)"…"#),
            ("{'Authorization': 's'}", "{…"), ("not JSON", "not JSON"),
        ])
    func masking(_ text: String, _ shown: String) { #expect(CredentialHeaders.masking(text) == shown) }
}
