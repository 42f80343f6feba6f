import FleetModel
import FleetTestKit
import Foundation
import Synchronization
import TestSupport

/// An OpenAI-compatible embedding service that a test can break. `gaia bench memory` uses a real model.
///
/// The vector of a text is the sum of a random vector for each word. `cat` and `kitten` have the same one.
final class EmbeddingServer: Sendable {
    struct Request: Decodable, Sendable {
        let model: String
        let input: [String]
        let dimensions: Int?
    }

    /// Not a multiple of 16, so that both loops of the dot product run.
    static let dimensions = 70

    let requests = ObservedValue<[Request]>([])
    private let fault = Mutex<@Sendable (Request) -> (status: Int, body: String)?>({ _ in nil })

    /// Runs the server while `body` runs, which also gets its URL.
    static func use<Value>(_ body: (EmbeddingServer, String) async throws -> Value) async throws -> Value {
        let server = EmbeddingServer()
        return try await RawServer.with(reading: { server.answer($1) }) { try await body(server, $0.url) }
    }

    /// Replaces the responses for which `answer` returns one.
    func answer(with answer: @escaping @Sendable (Request) -> (status: Int, body: String)?) {
        fault.withLock { $0 = answer }
    }

    func repair() { answer { _ in nil } }

    static func vector(_ text: String, model: String = "small", dimensions: Int = dimensions) -> [Double] {
        var vector = [Double](repeating: 0, count: dimensions)
        let words = text.lowercased().split { !$0.isLetter && !$0.isNumber }.map { String($0) }
        // The dot gives a text without words a direction.
        for word in words + ["."] {
            let meaning = model + (word == "kitten" ? "cat" : word)
            var random = SplitMix64(seed: meaning.utf8.reduce(0) { $0 &* 1_000_003 &+ UInt64($1) })
            for index in vector.indices { vector[index] += .random(in: -1...1, using: &random) }
        }
        return vector
    }

    private func answer(_ body: [UInt8]) -> [UInt8] {
        guard let request = try? JSONDecoder().decode(Request.self, from: Data(body)) else { return [] }
        requests.update { $0.append(request) }
        // In reverse, because only `index` says which text a vector is for.
        let entries = request.input.enumerated().reversed().map { index, text in
            let vector = Self.vector(text, model: request.model, dimensions: request.dimensions ?? Self.dimensions)
            return #"{"index":\#(index),"embedding":\#(vector)}"#
        }
        let (status, text) = fault.withLock { $0 }(request) ?? (200, #"{"data":[\#(entries.joined(separator: ","))]}"#)
        return .answer(
            ["HTTP/1.1 \(status) Said", "Content-Length: \(text.utf8.count)", "Connection: close"], Array(text.utf8))
    }
}
