import CurlClient
import Testing

extension ServerTests {
    @Suite("Uploads", .timeLimit(.minutes(30)))
    struct UploadTests {
        private struct Unreadable: Error {}

        /// - Parameter end: runs after the last piece.
        private func request(
            _ url: String, length: Int64, pieces: Int, end: @escaping @Sendable () throws -> Void = {}
        ) -> CurlRequest {
            var request = CurlRequest(url: url)
            request.method = "POST"
            request.upload = CurlUpload(length: length) { send in
                for index in 0..<pieces { try await send([UInt8](repeating: UInt8(97 + index), count: 10_000)) }
                try end()
            }
            return request
        }

        @Test("The pieces of an upload arrive in order", arguments: [0, 2, 26])
        func order(_ pieces: Int) async throws {
            try await TestServer.with { server async throws in
                try await withClient { client async throws in
                    let body = SharedLog<[UInt8]>()
                    let upload = request(server.url("/echo"), length: Int64(pieces) * 10_000, pieces: pieces)
                    var response = try await client.perform(upload) {
                        if case .bytes(let bytes) = $0 { body.add(bytes) }
                    }
                    response.body = Array(body.all.joined())
                    let expected = "abcdefghijklmnopqrstuvwxyz".prefix(pieces).map {
                        String(repeating: $0, count: 10_000)
                    }
                    #expect(try Echo(response).body == expected.joined())
                }
            }
        }

        @Test(
            "If an upload fails after its last piece, or has another length, the server gets no request",
            arguments: [2, 20])
        func failure(_ pieces: Int) async throws {
            try await TestServer.with { server async throws in
                try await withClient { client async throws in
                    let (url, length) = (server.url("/echo"), Int64(pieces) * 10_000)
                    let unreadable = request(url, length: length, pieces: pieces) { throw Unreadable() }
                    await #expect(throws: Unreadable.self) { try await client.perform(unreadable) { _ in } }
                    for wrong in [length - 10_000, length - 1, length + 1] {
                        let error = await #expect(throws: CurlError.self) {
                            try await client.perform(request(url, length: wrong, pieces: pieces)) { _ in }
                        }
                        #expect(error?.kind == .badRequest)
                    }
                    #expect(client.outstanding == 0)
                    #expect(client.statistics.bytesReceived == 0)
                }
            }
        }

        @Test("An upload is refused where it could not be sent")
        func refused() async throws {
            try await withClient { client async throws in
                var upload = request("http://127.0.0.1:1/", length: 100_000, pieces: 10)
                #expect(try await CurlClientTests.failure(client, upload).kind == .badRequest)
                upload.followRedirects = 1
                let redirected = upload
                let error = await #expect(throws: CurlError.self) {
                    try await client.perform(redirected, receiving: { _ in })
                }
                #expect(error?.kind == .badRequest)
            }
        }
    }
}
