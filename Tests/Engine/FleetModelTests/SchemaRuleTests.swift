import FleetModel
import Foundation
import TestSupport
import Testing

/// Rules for the SQL of the engine and of all features.
@Suite("Rules for SQL")
struct SchemaRuleTests {
    private static let states = "Engine/FleetStore/Jobs/States/"
    private static let claims = "Engine/FleetStore/Claims/States/"

    /// The statements of all files, without comments. The lab can do what it likes.
    private func statements() throws -> [(path: String, sql: String)] {
        try FileManager.default.subpathsOfDirectory(atPath: "\(packageRoot)/Sources")
            .filter { $0.hasSuffix(".sql") && !$0.hasPrefix("Lab/") }
            .flatMap { path in
                let lines = try String(contentsOfFile: "\(packageRoot)/Sources/\(path)", encoding: .utf8)
                    .components(separatedBy: "\n").map { $0.trimmingCharacters(in: .whitespaces) }
                return lines.filter { !$0.hasPrefix("--") }.joined(separator: " ").components(separatedBy: ";")
                    .map { (path, $0) }
            }
    }

    private func writesState(_ sql: String) throws -> Bool {
        let job = #"(update gaia\.job|into gaia\.job .*? do update)( \w+)? "#
        let column = #"set ((?! where | returning ).)*?(?<=set |set \(|, )state(?= =|,)|set \(?state\b"#
        let pattern = try NSRegularExpression(pattern: "\(job)(\(column))|new\\.state :=")
        return pattern.firstMatch(in: sql, range: NSRange(sql.startIndex..., in: sql)) != nil
    }

    @Test("Only the two folders called States change the state of a job")
    func transitions() throws {
        #expect(try writesState("update gaia.job j set token = 1, state = 'queued' where true"))
        #expect(
            try writesState("insert into gaia.job as j values (1) on conflict do update set (state, token) = (1, 2)"))
        #expect(try !writesState("update gaia.job set token = 1 where key = 'a' returning key, state, token"))
        for (path, sql) in try statements() where !path.hasPrefix(Self.states) && !path.hasPrefix(Self.claims) {
            #expect(try !writesState(sql), "\(path) must call a function of \(Self.states): \(sql.prefix(200))")
        }
    }

    @Test("Only gaia.insert_jobs and the short claim of plain jobs insert a job")
    func inserts() throws {
        let paths = try statements().filter { $0.sql.contains("insert into gaia.job ") }.map(\.path)
        #expect(paths.sorted() == ["\(Self.claims)states.queries.sql", "\(Self.states)inserting.functions.sql"])
    }

    @Test("The list of states in SQL is that of JobState")
    func list() throws {
        let path = "\(packageRoot)/Sources/\(Self.states)states.functions.sql"
        let table = try String(contentsOfFile: path, encoding: .utf8).components(separatedBy: "\n--\n")[1]
        let names = table.split(separator: "\n").dropFirst().map { String($0.split(separator: " ")[2]) }
        #expect(Set(names) == Set(JobState.allCases.map(\.rawValue)))
    }

    // With `create publication … for all tables`, PostgreSQL refuses to update or delete rows of a table without one.
    @Test("Every table has a primary key, so that change capture works")
    func primaryKeys() throws {
        for (path, sql) in try statements() where sql.drop(while: \.isWhitespace).hasPrefix("create table") {
            #expect(sql.contains("primary key"), "\(path): \(sql.prefix(100))")
        }
    }
}
