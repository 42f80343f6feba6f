import FleetModel
import FleetStack
import Foundation
import TestSupport
import Testing

@testable import FileSubsystem

@Suite("Fuzzing of rows")
struct RowFuzzTests {
    /// For each text, Python's rows up to the first error, and the line at which the bad row starts.
    private static let python = """
        import csv, io, json, sys
        answers = []
        for text, delimiter, quote in json.load(open(sys.argv[1], encoding="utf-8")):
            quoting = dict(quotechar=quote) if quote else dict(quoting=csv.QUOTE_NONE)
            reader = csv.reader(io.StringIO(text, newline=""), delimiter=delimiter, strict=True, **quoting)
            rows, line = [], 1
            try:
                for row in reader:
                    rows.append(row)
                    line = reader.line_num + 1
                answers.append({"rows": rows})
            except csv.Error:
                answers.append({"rows": rows, "line": line})
        json.dump(answers, open(sys.argv[1], "w"))
        """

    private struct Answer: Decodable, Equatable {
        var rows: [[String]]
        var line: Int?
    }

    private static func pythonsAnswers(_ cases: [[String]]) async throws -> [Answer] {
        let file = FileManager.default.temporaryDirectory.appending(path: "csv-\(UUID().uuidString).json")
        try JSONEncoder().encode(cases).write(to: file)
        defer { unlink(file.path) }
        let child = try ChildProcess.start(
            executable: "python3", arguments: ["-c", python, file.path],
            environment: ProcessInfo.processInfo.environment,
            output: .capture)
        let status = await child.exitStatus()
        try Fuzz.demand(status.isSuccess, child.capturedOutput)
        return try JSONDecoder().decode([Answer].self, from: Data(contentsOf: file))
    }

    /// A table with awkward fields. Some are damaged afterwards.
    private static func table(_ random: inout SplitMix64, _ delimiter: String, _ quote: String) -> String {
        let words = [
            "a", "bc", " ", "é", "😀", "\\", "\u{2028}", "\u{1}", ",", ";", "\t", "\"", "'", "\n", "\r", "\r\n",
        ]
        var parts: [String] = []
        for _ in 0..<random.pick([0, 1, 2, 3, 6]) {
            for column in 0..<random.pick([1, 2, 2, 3]) {
                if column > 0 { parts.append(delimiter) }
                let field = (0..<random.pick([0, 1, 2, 5])).map { _ in random.pick(words) }
                parts += random.chance(oneIn: 3) ? field : [quote] + field.map { $0 == quote ? $0 + $0 : $0 } + [quote]
            }
            parts.append(random.pick(["\n", "\r\n", "\r", "\n\n"]))
        }
        while !parts.isEmpty, random.chance(oneIn: 3) {
            parts.remove(at: Int.random(in: parts.indices, using: &random))
        }
        return parts.joined()
    }

    @Test("CSV has the same rows and errors as in Python, in any pieces and pages")
    func likePython() async throws {
        try await Fuzz.check("CSV and Python", 1) { random in
            let cases = (0..<3_000).map { _ in
                let (delimiter, quote) = (
                    random.pick([",", ",", ";", "\t"]), random.pick(["\"", "\"", "\"", "'", ""])
                )
                return [Self.table(&random, delimiter, quote), delimiter, quote]
            }
            let answers = try await Self.pythonsAnswers(cases)
            try Fuzz.demand((300...2_700).contains(answers.count { $0.line != nil }), "the cases must be of both kinds")
            for (texts, expected) in zip(cases, answers) {
                let dialect = CSVReader.Dialect(
                    delimiter: Array(texts[1].utf8)[0], quote: texts[2].utf8.first, hasHeader: false)
                let limits = bounds(rowsMax: random.pick([1, 2, 100]), skips: true)
                let all = try csv(Array(texts[0].utf8), dialect, limits, pieces: random.pick([1, 3, 1_000])).all
                let rows = all.rows.prefix(all.malformed.first.map { $0.row - 1 } ?? .max).joined(separator: ",")
                let answer = Answer(
                    rows: try JSONDecoder().decode([[String]].self, from: Data("[\(rows)]".utf8)),
                    line: all.malformed.first?.line)
                try Fuzz.demand(answer == expected, "\(texts.debugDescription): \(answer), but Python has \(expected)")
            }
        }
    }

    @Test("Damaged documents give valid JSON or an error, and the same in any pieces and pages")
    func damaged() async throws {
        let words = ["\"", ",", "\n", "\r", "[", "]", "{", "}", "\\", "é"]
        try await Fuzz.check("rows of damaged documents", 1_500) { random in
            let format = random.pick([0, 1, 2])
            let text = [
                "id,\"na\nme\"\r\n1,Ada\r\n2,\"B \"\"o\"\"\"\r\n\r\n3,é\n",
                "{\"a\": 1}\n{\"a\": [2, \"é\"]}\r\n\n{}\n{\"a\": 3}",
                "{\"b\": [0], \"a\": [1, {\"x\": [2]},\n\"é\", [], null], \"c\": 4}",
            ][format]
            let (bytes, pointer) = (random.mutated(text, words: words), try JSONPointer("/a"))
            let (skips, bytesMax) = (random.chance(oneIn: 2), random.pick([8, 40, 1_000]))
            func read(rowsMax: Int, pieces: Int) throws -> Result<AllRows, DocumentError> {
                let limits = bounds(rowsMax: rowsMax, bytesMax: bytesMax, skips: skips)
                do {
                    if format == 0 { return .success(try csv(bytes, CSVReader.Dialect(), limits, pieces: pieces).all) }
                    return .success(
                        format == 1
                            ? try pages(of: bytes, pieces: pieces) { start, _ in JSONLines(pointer, limits, from: start)
                            }.all
                            : try pages(of: bytes, pieces: pieces) { start, _ in
                                try JSONArray(pointer, limits, from: start)
                            }.all)
                } catch let error as DocumentError {
                    return .failure(error)
                }
            }
            let whole = try read(rowsMax: 1_000, pieces: 1_000)
            let parts = try read(rowsMax: random.pick([1, 2]), pieces: random.pick([1, 2, 7]))
            // A value can be both too large and invalid. The size of the pieces decides which is noticed first.
            func outline(_ result: Result<AllRows, DocumentError>) -> [String] {
                switch result {
                case .success(let all): all.rows + all.malformed.map { "\($0.row) \($0.line) \($0.lastLine)" }
                case .failure(let error): [String(error.description.prefix { $0 != ":" })]
                }
            }
            try Fuzz.demand(outline(whole) == outline(parts), "\(bytes): \(whole), but in parts \(parts)")
            guard case .success(let all) = whole else { return }
            for row in all.rows { _ = try JSONDecoder().decode(AnyJSON.self, from: Data(row.utf8)) }
        }
    }

    private struct AnyJSON: Decodable {
        init(from _: any Decoder) {}
    }
}
