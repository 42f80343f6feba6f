import AddressPolicy
import CurlClient
import Testing

@Suite("Curl addresses")
struct AddressTests {
    @Test("An address is formatted with its port", arguments: [("192.0.2.1", "192.0.2.1:80"), ("::1", "[::1]:80")])
    func text(ip: String, expected: String) throws {
        #expect(CurlAddress(try #require(IPAddress(ip)), port: 80, urlHost: "a").description == expected)
    }

    @Test("The policy's guard gets the host name of the URL")
    func policy() throws {
        let kinds = SharedLog<AddressKind>()
        var configuration = CurlConfiguration()
        configuration.follow(try AddressPolicy(allowing: ["inside.example"])) { kinds.add($0) }
        guard let guardian = configuration.resolveGuard else {
            Issue.record("the configuration has no guard")
            return
        }
        let inside = try #require(IPAddress("10.0.0.1"))
        #expect(guardian(CurlAddress(inside, port: 80, urlHost: "inside.example")))
        #expect(!guardian(CurlAddress(inside, port: 80, urlHost: "outside.example")))
        #expect(guardian(CurlAddress(try #require(IPAddress("8.8.8.8")), port: 80, urlHost: "outside.example")))
        #expect(kinds.all == [.private])
    }
}
