import Foundation
import GAIAFleet

struct Count: JobParameters {
    static let type: JobType = "wordcount.count.v1"
    typealias Output = Int
    var path: String
}

let count = JobDefinition(Count.self) { file, _ in
    guard FileManager.default.fileExists(atPath: file.path) else {
        throw JobFailure(.permanent, code: "file.missing", message: "\(file.path) does not exist")
    }
    return try String(contentsOfFile: file.path, encoding: .utf8).split(whereSeparator: \.isWhitespace).count
}
