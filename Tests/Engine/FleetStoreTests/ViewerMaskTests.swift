import FleetModel
import FleetOperator
import FleetStore
import Testing

@Suite("What viewers do not see")
struct ViewerMaskTests {
    @Test(
        "Only names and shapes stay, also of a text that is cut or is not JSON",
        arguments: [
            (
                #"{"a": [1, true, null, {"b": "s"}], "c": {}}"#,
                #"{"a":["(hidden)","(hidden)",null,{"b":"(hidden)"}],"c":{}}"#
            ),
            (#"[[], ["{\"a\": 1}"], "["]"#, #"[[],["(hidden)"],"(hidden)"]"#),
            (#""s""#, #""(hidden)""#), ("12", #""(hidden)""#),
            (#"{"a":1,"b":"sec"#, #"{"a":"(hidden)","b":…"#), ("{'a': 's'}", "{…"), ("a=1&pwd=s", "(hidden)"),
        ])
    func shapes(_ text: String, _ shown: String) { #expect(ViewerMask.shapes.json(text) == shown) }

    @Test("A type shows only the members that it names")
    func shown() {
        let page = JSONSchema.object(["number": .integer(), "link": .string()])
        let schema = JSONSchema.object(["mode": .any(), "pages": .array(of: page), "code": .integer()])
        let document = schema.showing("mode", "pages.number").document(
            title: "", summary: "", output: JSONSchema.string().showing())
        let masks = TypeMasks(schema: document)
        let payload = #"{"mode":{"a":["["]},"pages":[{"number":1.50,"link":"s"}],"code":7,"number":8}"#
        #expect(
            masks.payload.json(payload)
                == #"{"mode":{"a":["["]},"pages":[{"number":1.50,"link":"(hidden)"}],"code":"(hidden)","number":"(hidden)"}"#
        )
        #expect(masks.output.json(#""done""#) == #""done""#)
    }

    @Test("A deep document needs no deep stack")
    func deep() {
        let json = String(repeating: "[", count: 100_000) + String(repeating: "]", count: 100_000)
        #expect(ViewerMask.shapes.json(json) == json)
    }
}
