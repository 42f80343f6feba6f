import GAIAFleet

struct Plan: JobParameters {
    static let type: JobType = "wordcount.plan.v1"
    var paths: [String]
}

struct Total: JobParameters {
    static let type: JobType = "wordcount.total.v1"
    typealias Output = Int
}

let plan = JobDefinition(Plan.self) { files, context in
    let parts = try files.paths.map { try Job(Count(path: $0), key: "\(context.key)/\($0)") }
    try await context.enqueue(parts)
    try await context.enqueue([Job(Total(), key: "\(context.key)/total")], after: parts.map { Upstream($0.identity) })
}

let total = JobDefinition(Total.self) { _, context in
    var words = 0
    try await context.forEachUpstream { part in words += try part.output(as: Int.self) }
    return words
}
