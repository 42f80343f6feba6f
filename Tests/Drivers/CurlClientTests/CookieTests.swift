import AddressPolicy
import CurlClient
import Testing

@Suite("Cookies of redirects")
struct CookieTests {
    /// The `Cookie` headers of the last hop.
    private func sent(
        from start: String, own: String? = nil, _ redirects: [(cookies: [String], location: String)]
    ) throws -> [String] {
        var request = CurlRequest(url: start, followRedirects: 20)
        if let own { request.headers = [("cookie", own)] }
        request.confinesCookie = { _, cookie in cookie.contains("secret") }
        var hop = try CurlHop(request)
        for (cookies, location) in redirects {
            hop = try #require(
                try hop.next(status: 302, location: location, headers: cookies.map { ("set-cookie", $0) }))
        }
        return hop.step.headers.filter { $0.name.lowercased() == "cookie" }.map(\.value)
    }

    @Test(
        "A cookie goes only where its attributes allow",
        arguments: [
            ("a=1", "/shop/cart", true), ("a=1", "/shop", true), ("a=1", "/shopping", false), ("a=1", "/", false),
            ("a=1; Path=/", "/", true), ("a=1; path=/x/", "/x", false), ("a=1; Path=/", "https://example.org/", false),
            ("a=1; Path=/", "https://b.www.example.org/", false),
            ("a=1; Path=/", "https://www.example.org:8443/", true),
            ("a=1; Path=/; Domain=.Example.org", "https://b.example.org/", true),
            ("a=1; Path=/; Domain=example.org", "https://badexample.org/", false),
            ("a=1; Path=/; Domain=org", "https://other.org/", false),
            ("a=1; Path=/; Domain=other.org", "https://other.org/", false),
            ("a=1; Path=/; Secure", "http://www.example.org/", false), ("a=1; Path=/; Secure; HttpOnly", "/", true),
            ("a=1; Max-Age=0", "/shop", false), ("a=1; Expires=Thu, 01-Jan-1970 00:00:00 GMT", "/shop", false),
            ("a=1; Max-Age=9223372036854775807; Expires=Thu, 01 Jan 1970 00:00:00 GMT", "/shop", true),
            ("a=1; Expires=never", "/shop", true), ("a", "/shop", false), ("; a=1", "/shop", false),
            ("a=1\u{1}", "/shop", false),
        ])
    func attributes(_ cookie: String, _ location: String, _ isSent: Bool) throws {
        #expect(try sent(from: "https://www.example.org/shop/login", [([cookie], location)]) == (isSent ? ["a=1"] : []))
    }

    @Test(
        "A cookie is never shared under a public suffix",
        arguments: [
            ("a.co.uk", "co.uk", "b.co.uk", false), ("a.github.io", "github.io", "b.github.io", false),
            ("a.co.uk.", "co.uk.", "b.co.uk.", false), ("co.uk", "co.uk", "b.co.uk", false),
            ("a.s3.amazonaws.com", "amazonaws.com", "b.s3.amazonaws.com", false), ("co.uk", "co.uk", "co.uk", true),
            ("www.a.co.uk", "a.co.uk", "id.a.co.uk", true), ("a.test", "a.test", "id.a.test", true),
            ("localhost", "localhost", "localhost", true), ("10.0.0.1", "10.0.0.1", "10.0.0.1", true),
        ])
    func publicSuffixes(_ host: String, _ domain: String, _ next: String, _ isSent: Bool) throws {
        let header = try sent(from: "https://\(host)/", [(["a=1; Domain=\(domain)"], "https://\(next)/")])
        #expect(header == (isSent ? ["a=1"] : []))
    }

    @Test("An address has no subdomains")
    func address() throws {
        #expect(try sent(from: "http://10.0.0.1/", [(["a=1; Domain=0.0.1"], "http://11.0.0.1/")]) == [])
    }

    @Test("A cookie comes back after a detour to another host, which cannot replace it")
    func detour() throws {
        let redirects = [(["a=1"], "https://id.test/"), (["a=2", "a=3; Domain=shop.test"], "https://shop.test/")]
        #expect(try sent(from: "https://shop.test/", redirects) == ["a=1"])
    }

    @Test("A server's cookie replaces or removes the caller's with its name, and the longer path comes first")
    func own() throws {
        let cookies = ["id=new", "gone=; Max-Age=0", "deep=1; Path=/a", "id=newer"]
        let header = try sent(from: "http://h/", own: "keep=x=y; id=old; gone=1", [(cookies, "/a")])
        #expect(header == ["keep=x=y; deep=1; id=newer"])
    }

    @Test("A confined cookie stays with its origin")
    func confined() throws {
        let cookies = ["a=secret; Domain=example.org", "b=1; Domain=example.org"]
        #expect(try sent(from: "https://a.example.org/", [(cookies, "/")]) == ["a=secret; b=1"])
        for other in ["https://b.example.org/", "https://a.example.org:8443/"] {
            #expect(try sent(from: "https://a.example.org/", [(cookies, other)]) == ["b=1"])
        }
    }

    @Test("Too many cookies are an error, and are not dropped")
    func bound() {
        let error = #expect(throws: CurlError.self) {
            try sent(from: "http://h/", [((0...300).map { "c\($0)=1" }, "/")])
        }
        #expect(error?.kind == .tooLarge)
    }

    @Test("The addresses of a host do not follow a redirect")
    func addresses() throws {
        var request = CurlRequest(url: "http://a/", followRedirects: 1)
        request.addresses = [try #require(IPAddress("192.0.2.1"))]
        #expect(try #require(try CurlHop(request).next(status: 302, location: "http://b/")).step.addresses == nil)
    }
}
