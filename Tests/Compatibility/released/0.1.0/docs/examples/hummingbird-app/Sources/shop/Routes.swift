import GAIAFleet
import Hummingbird

extension Quote.Output: ResponseEncodable {}

func routes(client: FleetClient) -> Router<BasicRequestContext> {
    let router = Router()
    router.add(middleware: TracingMiddleware<BasicRequestContext>())

    router.post("/quotes/:id") { request, context -> Quote.Output in
        let id = try context.parameters.require("id")
        let quote = try await request.decode(as: Quote.self, context: context)
        do {
            let job = try await client.send(quote, key: "quote-\(id)")
            context.logger.info("waiting for \(job.identity)")
            return try await job.value(within: .seconds(60))
        } catch let error as FleetClientError {
            context.logger.notice("\(error)")
            throw answer(to: error)
        }
    }
    return router
}

private func answer(to error: FleetClientError) -> HTTPError {
    switch error {
    case .invalid(let message): HTTPError(.badRequest, message: message)
    case .rejected(_, "conflict", _): HTTPError(.conflict, message: "this id belongs to another quote")
    case .failed(_, _, "item.unknown", let message): HTTPError(.unprocessableContent, message: message)
    case .notSent, .unavailable, .timedOut: HTTPError(.serviceUnavailable, message: "repeat the request")
    default: HTTPError(.internalServerError)
    }
}
