import FleetModel
import Testing

@Suite("Known types")
struct KnownTypesTests {
    private static let known = KnownTypes(
        subsystems: ["hello"], types: ["api.upload.v1", "api.request.v1", "gaia.noop.v1"])

    @Test(
        "Known types are accepted, and so is any type of a subsystem without known types",
        arguments: ["api.request.v1", "gaia.noop.v1", "hello.greet.v1"] as [JobType])
    func taken(type: JobType) {
        #expect(Self.known.accepts(type))
        #expect(Self.known.refusal(of: type) == nil)
    }

    @Test(
        "Other types are rejected with a suggestion",
        arguments: [
            ("gaya.noop.v1", "no queue takes 'gaya.noop.v1': there is no subsystem 'gaya'. Did you mean gaia.noop.v1?"),
            ("api.reqest.v1", "no worker has a handler for 'api.reqest.v1'. Did you mean api.request.v1?"),
            ("api.request.v2", "no worker has a handler for 'api.request.v2'. Did you mean api.request.v1?"),
            ("api.uplod.v1", "no worker has a handler for 'api.uplod.v1'. Did you mean api.upload.v1?"),
            (
                "ap.request.v1",
                "no queue takes 'ap.request.v1': there is no subsystem 'ap'. Did you mean api.request.v1?"
            ),
        ] as [(JobType, String)])
    func misspelt(type: JobType, words: String) {
        #expect(Self.known.refusal(of: type)?.description == words)
    }

    @Test("If no name is similar, the error says how a type becomes known")
    func unlike() {
        let subsystem = Self.known.refusal(of: "mail.send.v1")
        #expect(subsystem?.closest == nil)
        #expect(subsystem?.description.hasSuffix("gaia subsystem add mail --pull") == true)
        let type = Self.known.refusal(of: "api.stream-everything.v1")
        #expect(type?.closest == nil)
        #expect(type?.description.contains("'gaia types' lists the known types") == true)
        #expect(KnownTypes(types: ["a.b.v1"]).refusal(of: "c.d.v1")?.closest == nil, "short names are not guessed at")
    }
}
