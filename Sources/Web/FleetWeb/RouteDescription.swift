import FleetModel

/// What `/openapi.json` says about a route, besides its method, its path, its grants and the errors that every route can have.
package struct RouteDescription: Sendable {
    let id: String
    let tag: APITag
    let text: String
    let path, answerHeaders: APIMembers
    var headers: APIMembers
    /// The route accepts these query parameters.
    package var query: APIMembers
    let required: [String]
    let body, returns: JSONSchema?
    let mediaType: String
    let statuses: [Int: JSONSchema]
    var errors: [Int]

    /// - Parameters:
    ///   - id: the name of the function in generated clients.
    ///   - text: its first sentence is the summary.
    ///   - path: the placeholders. Those that you leave out are any string.
    ///   - required: the query parameters and headers that must be present.
    ///   - returns: the answer to a successful request.
    ///   - statuses: what each status means, or its own answer with a description. The default is 200.
    ///   - errors: further statuses that have their usual meaning.
    package init(
        _ id: String, _ tag: APITag, _ text: String, path: APIMembers = [:], query: APIMembers = [:],
        headers: APIMembers = [:], required: [String] = [], body: JSONSchema? = nil, returns: JSONSchema? = nil,
        mediaType: String = "application/json", answerHeaders: APIMembers = [:], statuses: [Int: JSONSchema] = [:],
        errors: [Int] = []
    ) {
        (self.id, self.tag, self.text, self.path, self.query, self.headers) = (id, tag, text, path, query, headers)
        (self.required, self.body, self.returns, self.mediaType) = (required, body, returns, mediaType)
        (self.answerHeaders, self.errors) = (answerHeaders, errors)
        self.statuses = statuses.keys.contains { $0 < 300 } ? statuses : statuses.merging([200: "Success."]) { $1 }
    }

    static let health = RouteDescription(
        "health", .service, "Check whether the process can serve requests, and which of its parts work.",
        returns: .health,
        statuses: [200: "It can serve requests.", 503: .health.described("It cannot reach the database.")])

    static let liveness = RouteDescription(
        "liveness", .service, "Check that the process runs. This does not check the broker and the database.",
        returns: .object(required: ["status": .choice(["ok"])]))

    static let describe = RouteDescription(
        "describe", .service, "This document.", returns: .object(required: ["openapi": .string()]))
}

/// A group of routes. Generated clients usually get one class for each.
package struct APITag: Sendable, Hashable {
    let name, text: String

    package init(_ name: String, _ text: String) { (self.name, self.text) = (name, text) }

    static let service = APITag("service", "The interface itself. These requests need no token.")
}

extension JSONSchema {
    package static let payload = JSONSchema.any(
        "The parameters of the job, usually an object. `gaia types TYPE` prints the schema."
    ).named("Payload")
    package static let enqueueResult = JSONSchema.object(
        "The result for one job.",
        required: [
            "key": .string(), "type": .string(),
            "status": .cases(
                of: EnqueueResult.Status.self,
                "`queued`: stored, and can run now. `scheduled`: stored in the ledger. `duplicate`: the same job was enqueued before, or the same schedule exists. `conflict`: the key belongs to another job. `invalid`: the job or its payload is not valid, the fleet does not know its type, or it waits for a refused job of the same request. `failed`: not enqueued; send it again. `unknown`: it may be enqueued or not; send it again."
            ),
        ],
        optional: [
            "code": .choice(
                ["key_conflict", "invalid_job", "not_enqueued", "not_confirmed", "late_request", "request_id_reused"],
                "Only if the job was refused."),
            "message": .string("The reason, if the status alone does not say it."),
            "job_state": .cases(
                of: JobState.self,
                "For a `duplicate`: the state of the job that has the key. That job keeps its own options."),
            "next_at": .string("The next tick of a schedule."),
        ]
    ).closed.named("EnqueueResult")
    package static let healthStatus = JSONSchema.choice(["pass", "warn", "fail"])
    static let health = JSONSchema.object(required: [
        "status": .healthStatus, "parts": .map(of: .object(required: ["status": .healthStatus])),
    ]).named("Health")
    package static let jobState = JSONSchema.cases(of: JobState.self, "The last four are final.").named("State")
    static let problem = JSONSchema.object(
        "An error as defined by RFC 9457.",
        required: [
            "type": .string(), "title": .string(), "status": .integer(in: 400...599),
            "code": .string("Why the request was refused, for programs."),
            "detail": .string("What is wrong and what to do."),
        ],
        optional: [
            "grant": .string("The grant that is missing."),
            "job": .enqueueResult.described("The result for a single job that was refused."),
            "jobs": .array(of: .enqueueResult, "The result for each job, if none of several could be enqueued."),
        ]
    ).named("Problem")

    /// A body that is not JSON, and can have any size.
    package static func bytes(_ text: String) -> JSONSchema { .string(text, format: "binary") }
    var isBytes: Bool { keywords["format"]?.string == "binary" }

    /// The query parameter `wait`.
    package static func wait(_ text: String) -> JSONSchema { .integer(text, in: HTTPConfiguration.waitRange) }
}
