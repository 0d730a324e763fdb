/** How `/readyz/serving` reports a node that is cut off. Bridges recognize this text. */
export const cutOffReason = 'the node cannot reach a majority of the nodes';

/** The header of `/readyz/serving` that has the same value on all nodes of one deployment. */
export const deploymentHeader = 'quorate-deployment';
