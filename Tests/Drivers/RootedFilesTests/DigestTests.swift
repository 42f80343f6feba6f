import Digests
import RootedFiles
import Testing

@Suite("Checksums")
struct DigestTests {
    @Test(
        "Checksums match the published test vectors",
        arguments: [
            (Digest.Algorithm.md5, "900150983cd24fb0d6963f7d28e17f72"),
            (.sha1, "a9993e364706816aba3e25717850c26c9cd0d89d"),
            (.sha256, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"),
            (
                .sha512,
                "ddaf35a193617abacc417349ae20413112e6fa4e89a97ea20a9eeee64b55d39a"
                    + "2192992a274fc1a836ba3c23a3feebbd454d4423643ce80e2a9ac94fa54ca49f"
            ),
            (.crc32, "352441c2"),
        ])
    func known(_ algorithm: Digest.Algorithm, _ expected: String) throws {
        var whole = try Digest(algorithm)
        Array("abc".utf8).withUnsafeBytes { whole.update($0) }
        let digits = whole.hexadecimal()
        #expect(digits == expected)
        var pieces = try Digest(algorithm)
        for byte in Array("abc".utf8) { [byte].withUnsafeBytes { pieces.update($0) } }
        #expect(pieces.hexadecimal() == expected)
        #expect((Digest.sha256("abc") == expected) == (algorithm == .sha256))
    }

    @Test("HMAC matches test case 2 of RFC 4231")
    func hmac() {
        let code = Digest.hmac(of: Array("what do ya want for nothing?".utf8), key: Array("Jefe".utf8))
        #expect(Digest.hexadecimal(code) == "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843")
    }
}
