// Schedules refreshes: after each event, and every five seconds, because the leader's view can change without an event.
// Tabs share one HTTP/2 connection, and a hidden tab has no stream.

const PAUSE_MS = 400;
const RETRY_MS = 1000;
/** The stream times out after this much silence. The member sends `alive` every 5 s. */
const SILENCE_MAX_MS = 12000;

/** `refresh({ history })` fetches and renders, and returns whether it succeeded. `onSilence` is called when the stream times out. */
export function follow(refresh, onSilence) {
  let stream, timer, isRunning = false, isDue = false, hasEvents = false;

  async function wake(history) {
    isDue = true;
    hasEvents ||= history;
    if (isRunning) return;
    isRunning = true;
    while (isDue && !document.hidden) {
      const asked = { history: hasEvents };
      // The leader's view lags slightly behind an event, so refresh twice after each event.
      [isDue, hasEvents] = [hasEvents, false];
      const worked = await refresh(asked);
      isDue ||= !worked;
      await new Promise((go) => setTimeout(go, worked ? PAUSE_MS : RETRY_MS));
    }
    isRunning = false;
  }

  function expect() {
    clearTimeout(timer);
    timer = setTimeout(() => { onSilence(); connect(); }, SILENCE_MAX_MS);
  }

  function connect() {
    stream?.close();
    clearTimeout(timer);
    if (document.hidden) return;
    stream = new EventSource('/v1/events/follow?limit=1');
    stream.onopen = stream.onmessage = () => wake(true);
    stream.addEventListener('alive', () => { expect(); wake(false); });
    // Reconnect manually, because the browser stops retrying after an error response.
    stream.onerror = () => {
      stream.close();
      clearTimeout(timer);
      timer = setTimeout(connect, RETRY_MS);
      wake(false);
    };
    expect();
  }

  document.addEventListener('visibilitychange', connect);
  // Some orders, such as a check, cause no event.
  document.addEventListener('ordered', () => wake(true));
  connect();
}
