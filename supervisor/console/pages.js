// The pages that the first paint of the overview does not wait for.

export { eventsPage } from './events.js';
export { failoverPage, failoversPage, heldPage } from './failovers.js';
export { instancePage } from './instance.js';
export { instancesPage, nodesPage } from './lists.js';
export { mapPage } from './map.js';
export { nodePage } from './node.js';
export { policiesPage, policyPage } from './policies.js';
