import CurlClient
import FleetModel
import Testing

@testable import NetworkSubsystem

private func head(_ status: Int, _ headers: [(String, String)] = []) -> CurlResponse {
    CurlResponse(status: status, headers: headers, finalURL: "http://h/")
}

private let part = PartialState(offset: 100, validator: .etag(#""a""#), total: 1_000)

private func judge(_ head: CurlResponse, _ state: PartialState = part) -> DownloadAnswer {
    DownloadAnswer.judge(head, state, retried: nil)
}

private func isMismatch(_ answer: DownloadAnswer) -> Bool { if case .mismatch = answer { true } else { false } }

@Suite("Responses to a download")
struct DownloadAnswerTests {
    @Test("200 is the whole file, whatever was requested")
    func whole() {
        #expect(
            judge(head(200, [("Content-Length", "7"), ("ETag", #""b""#)]))
                == .whole(validator: .etag(#""b""#), total: 7))
        #expect(judge(head(200), PartialState()) == .whole(validator: nil, total: nil))
        #expect(
            isMismatch(judge(head(200, [("Content-Range", "bytes 100-999/1000")]))), "unless it says that it is not")
    }

    @Test("200 with the version of the part must have the size that is known")
    func sameVersion() {
        #expect(judge(head(200, [("ETag", #""a""#)])) == .whole(validator: .etag(#""a""#), total: 1_000))
        #expect(isMismatch(judge(head(200, [("ETag", #""a""#), ("Content-Length", "900")]))))
    }

    @Test("A range continues a part only in the same encoding")
    func encodings() {
        let (plain, packed) = (SourceURL(head(206)), SourceURL(head(206, [("Content-Encoding", "gzip")])))
        #expect(!packed.hasEncoding(of: plain) && !plain.hasEncoding(of: packed) && packed.hasEncoding(of: packed))
        #expect(plain.hasEncoding(of: SourceURL(head(206, [("Content-Encoding", "Identity")]))))
    }

    @Test("206 continues the file if it has the missing range of the same version")
    func rest() {
        let etag = ("ETag", #""a""#)
        #expect(judge(head(206, [("Content-Range", "bytes 100-999/1000"), etag])) == .rest(end: 1_000, total: 1_000))
        #expect(judge(head(206, [("Content-Range", "Bytes 100-999/*"), etag])) == .rest(end: 1_000, total: 1_000))
        #expect(judge(head(206, [("Content-Range", "bytes 100-199/1000"), etag])) == .rest(end: 200, total: 1_000))
    }

    @Test(
        "206 with another range, size or version does not fit",
        arguments: [
            "bytes 99-999/1000", "bytes 101-999/1000", "bytes 100-1999/2000", "bytes */1000",
            "bytes 100-999", "items 100-999/1000", "bytes 100-99/1000", "bytes 100-1000/1000", "bytes 100-/1000", "",
            "bytes -100-999/1000", "bytes +100-999/1000", "bytes 100-99999999999999999999/*",
            "bytes 100-9223372036854775807/*",
        ])
    func misfit(_ range: String) {
        #expect(isMismatch(judge(head(206, [("Content-Range", range), ("ETag", #""a""#)]))))
    }

    @Test("206 is refused if it has another version or was not requested")
    func version() {
        let range = ("Content-Range", "bytes 100-999/1000")
        #expect(isMismatch(judge(head(206, [range, ("ETag", #""b""#)]))))
        #expect(isMismatch(judge(head(206, [range]))))
        let old = PartialState(offset: 100, validator: .lastModified("yesterday"), total: 1_000)
        #expect(isMismatch(judge(head(206, [range, ("Last-Modified", "today")]), old)))
        #expect(judge(head(206, [range, ("Last-Modified", "yesterday")]), old) == .rest(end: 1_000, total: 1_000))
        #expect(isMismatch(judge(head(206, [("Content-Range", "bytes 0-999/1000")]), PartialState())))
    }

    @Test("416 means complete if the partial file is the whole file, and is refused otherwise")
    func unsatisfiable() {
        let open = PartialState(offset: 100, validator: .etag(#""a""#), total: nil)
        #expect(judge(head(416, [("Content-Range", "bytes */100")]), open) == .complete)
        #expect(isMismatch(judge(head(416, [("Content-Range", "bytes */99")]), open)))
        #expect(isMismatch(judge(head(416), open)))
        #expect(isMismatch(judge(head(416, [("Content-Range", "bytes */100")]))))
    }

    @Test("A strong ETag, or a Last-Modified older than the response, identifies a version")
    func validators() {
        let date = ("Date", "Mon, 30 Nov 2026 12:00:00 GMT")
        #expect(Validator(head(200, [("ETag", #""x""#)])) == .etag(#""x""#))
        #expect(Validator(head(200, [("ETag", #"W/"x""#), ("Last-Modified", "Sun"), date])) == nil)
        #expect(Validator(head(200, [("ETag", "x")])) == nil)
        #expect(Validator(head(200, [("Last-Modified", "Sun"), date])) == .lastModified("Sun"))
        #expect(Validator(head(200, [("Last-Modified", date.1), date])) == nil)
        #expect(Validator(head(200, [("Last-Modified", "Sun")])) == nil)
    }

    @Test("Other statuses fail with their kind")
    func failures() {
        func kind(_ status: Int, _ headers: [(String, String)] = []) -> JobFailure.Kind? {
            if case .failed(let failure) = DownloadAnswer.judge(head(status, headers), part, retried: [409]) {
                failure.kind
            } else {
                nil
            }
        }
        #expect([400, 401, 403, 404, 410, 204, 304].allSatisfy { kind($0) == .permanent })
        #expect([408, 409, 425, 429, 500, 502, 503, 504].allSatisfy { kind($0) == .transient })
        #expect(kind(403, [("Retry-After", "3")]) == .throttled(retryAfter: .seconds(3)))
    }

    @Test("Checksums need a known algorithm and the right length")
    func checksums() throws {
        let digits = String(repeating: "aB", count: 32)
        #expect(try #require(Checksum("sha256:\(digits)")).digest == digits.lowercased())
        #expect(Checksum("SHA512:\(digits)\(digits)")?.algorithm == .sha512)
        #expect(Checksum("md5:\(digits.prefix(32))")?.algorithm == .md5)
        for text in [
            "", "sha256", "sha256:", "sha256:\(digits)0", "sha1:\(digits.prefix(40))", "sha256:\(digits.dropLast())g",
        ] {
            #expect(Checksum(text) == nil, "\(text)")
        }
    }
}
