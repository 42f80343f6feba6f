import FleetModel
import FleetWeb

extension APITag {
    static let registry = APITag(
        "registry", "Register and find the instances of services; see docs/how-to/registry.md.")
}

extension JSONSchema {
    static let serviceName = JSONSchema.string(pattern: "^[a-z][a-z0-9-]{0,62}$").examples("chat")
    static let serviceInstance = JSONSchema.body(
        required: [
            "address": .string().with("anyOf", json: #"[{"format": "ipv4"}, {"format": "ipv6"}]"#),
            "port": .integer(in: 1...65_535),
        ],
        optional: [
            "weight": .integer(in: 1...256, default: 100), "ttl_ms": .integer(in: 1_000...300_000, default: 15_000),
            "state": .choice(["up", "draining"], default: "up"),
            "metadata": .map(of: .text(), "At most 1024 bytes as JSON.").with(
                "propertyNames", json: #"{"type": "string", "pattern": "^[^\\u0000]*$"}"#),
        ]
    ).with("examples", json: #"[{"address": "10.1.0.7", "port": 8000, "metadata": {"zone": "a"}}]"#).named("Instance")
    static let registeredService = JSONSchema.object(required: [
        "name": .string(),
        "instances": .array(
            of: .object(required: [
                "name": .string(), "address": .string(), "port": .integer(), "weight": .integer(),
                "health": .choice(["up", "draining", "doubtful", "failing"]), "metadata": .map(of: .string()),
            ])),
    ]).named("Service")
}

extension RouteDescription {
    private static let instancePath: APIMembers = [
        "service": .serviceName, "instance": .string(pattern: "^[A-Za-z0-9][A-Za-z0-9_.-]{0,99}$").examples("chat-1"),
    ]
    private static let watchWait: APIMembers = [
        "wait": .wait("With `If-None-Match`: how many seconds to wait for a change.")
    ]
    private static let knownTag: APIMembers = ["If-None-Match": .string("The last `ETag` that you got.")]
    private static let newTag: APIMembers = ["ETag": .string("Changes with the content, but not with a heartbeat.")]
    private static let notAllowed: JSONSchema = "The token, the service's name, the address or the port is not allowed."

    static let listServices = RouteDescription(
        "listServices", .registry, "List or watch all services.", query: watchWait, headers: knownTag,
        returns: .object(required: ["services": .array(of: .registeredService)]), answerHeaders: newTag,
        statuses: [200: "The current state.", 304: "Nothing has changed.", 403: notAllowed])

    static let showService = RouteDescription(
        "showService", .registry, "Show or watch a service; an unknown one has no instances.",
        path: ["service": .serviceName], query: watchWait, headers: knownTag, returns: .registeredService,
        answerHeaders: newTag, statuses: [200: "The current state.", 304: "Nothing has changed.", 403: notAllowed])

    static let putInstance = RouteDescription(
        "putInstance", .registry, "Register an instance, renew its lease, or drain it.", path: instancePath,
        body: .serviceInstance, returns: .object(required: ["ttl_ms": .integer(), "heartbeat_ms": .integer()]),
        statuses: [
            200: "Send the request again every `heartbeat_ms`.", 403: notAllowed,
            409: "The service, the token or the registry has too many instances.",
        ])

    static let removeInstance = RouteDescription(
        "removeInstance", .registry, "Remove an instance.", path: instancePath,
        statuses: [204: "The instance was removed, or did not exist.", 403: notAllowed])
}
