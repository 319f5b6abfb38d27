"""The reasons why a session ends. The session itself retries every other failure."""


class SessionError(Exception):
    """The session has ended."""


class SubscriptionRefused(SessionError):
    """The master refused the credentials or the framework info. A retry with the same ones will not help."""


class FrameworkRemoved(SessionError):
    """The framework was torn down, or its failover timeout expired. Its tasks are killed, and its ID is invalid."""


class FailedOver(SessionError):
    """Another instance subscribed with the same framework ID, and now owns the tasks."""


class SessionClosed(SessionError):
    """The session was used after `close` or `teardown`."""
